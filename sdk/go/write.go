package keyward

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"reflect"
	"strings"
	"unicode/utf8"
)

const dataDepthMax = 32

// Put writes a version that has exactly the keys of data, and returns its number.
// Values are encoded by encoding/json; use json.Number for long numbers. If nothing differs, no version is added.
// Harm that force does not accept gives [ErrConflict] with [Error.Findings].
func (c *Client) Put(ctx context.Context, reference string, data map[string]any, force ...Harm) (int, error) {
	return c.put(ctx, reference, data, object{}, force)
}

// CompareAndPut is like [Client.Put], but writes only if expected is the current version; 0 means a new secret.
// Otherwise it fails with [ErrConflict] and the code CAS_MISMATCH.
func (c *Client) CompareAndPut(ctx context.Context, reference string, data map[string]any, expected int, force ...Harm) (int, error) {
	if expected < 0 {
		return 0, configError("the expected version cannot be negative")
	}
	return c.put(ctx, reference, data, object{"options": object{"cas": expected}}, force)
}

type writeResponse struct{ Data struct{ Version int } }

func (r *writeResponse) complete() bool { return r.Data.Version > 0 }

func (c *Client) put(ctx context.Context, reference string, data map[string]any, body object, force []Harm) (int, error) {
	ref, path, err := parseVaultPath(reference, "data")
	if err != nil {
		return 0, err
	}
	if data == nil {
		return 0, configError("the data of a secret cannot be nil")
	}
	if err := checkEncodable(reflect.ValueOf(data), 0); err != nil {
		return 0, err
	}
	accepted, invalid := harmNames(force)
	if invalid != nil {
		return 0, invalid
	}
	header := guard(accepted, body["options"] != nil)
	body["data"] = data
	var response writeResponse
	if err := c.change(ctx, ref, request{path: path, body: body, header: header, result: &response}); err != nil {
		return 0, err
	}
	return response.Data.Version, nil
}

// checkEncodable refuses data that encoding/json would change without an error, because the value would be lost.
func checkEncodable(v reflect.Value, depth int) (err *Error) {
	if depth > dataDepthMax {
		return configError("the data is nested more than %d levels deep", dataDepthMax)
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return configError("the data has a string that is not UTF-8; encode binary values, for example as Base64")
		}
	case reflect.Interface:
		return checkEncodable(v.Elem(), depth)
	case reflect.Pointer:
		return checkEncodable(v.Elem(), depth+1)
	case reflect.Map:
		for members := v.MapRange(); err == nil && members.Next(); {
			err = cmp.Or(checkEncodable(members.Key(), depth+1), checkEncodable(members.Value(), depth+1))
		}
	case reflect.Slice, reflect.Array:
		for i := 0; err == nil && i < v.Len(); i++ {
			err = checkEncodable(v.Index(i), depth+1)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[Secret]() {
			return configError("the data contains a Secret, which encodes without its value; use the result of Reveal")
		}
		for i := 0; err == nil && i < v.NumField(); i++ {
			if field := v.Type().Field(i); field.IsExported() || field.Anonymous {
				err = checkEncodable(v.Field(i), depth+1)
			}
		}
	}
	return err
}

// SetAlias points an alias to a version, if it now points to expected; 0 means that it does not exist yet.
// Otherwise it fails with [ErrConflict] and the code ALIAS_CAS_MISMATCH. It takes force as [Client.Put] does.
func (c *Client) SetAlias(ctx context.Context, reference, alias string, version, expected int, force ...Harm) error {
	ref, path, err := parseVaultPath(reference, "aliases")
	if err != nil {
		return err
	}
	if alias == "" || version <= 0 || expected < 0 {
		return configError("SetAlias needs an alias, a version from 1 and an expected version from 0")
	}
	body := object{"alias": alias, "version": version, "expected_previous_version": nil}
	if expected > 0 {
		body["expected_previous_version"] = expected
	}
	accepted, invalid := harmNames(force)
	if invalid != nil {
		return invalid
	}
	if len(accepted) > 0 {
		body["force"] = accepted
	}
	return c.change(ctx, ref, request{path: path, body: body}).orNil()
}

// change sends a write to one of Vault's paths.
func (c *Client) change(ctx context.Context, ref reference, r request) *Error {
	if err := c.checkMount(ctx, ref); err != nil {
		return err
	}
	r.repetition = repeatWithKey
	_, err := c.call(ctx, r)
	c.afterChange(ref, err)
	return err
}

// afterChange updates the cache. After a failure the value may be out of date, but it is still needed in an outage.
func (c *Client) afterChange(ref reference, err *Error) {
	if err == nil {
		c.cache.purge(entriesOf(ref.base))
	} else if err.OutcomeUnknown || err.Kind == ErrConflict {
		c.cache.expire(entriesOf(ref.base))
	}
}

type mountResponse struct {
	Data *struct{ Options struct{ Version any } }
}

func (r *mountResponse) complete() bool { return r.Data != nil }

// checkMount refuses other mounts than KV version 2: version 1 would store the request as a secret at another path.
func (c *Client) checkMount(ctx context.Context, ref reference) *Error {
	mount, _ := ref.location()
	if _, isConfirmed := c.versionedMounts.Load(mount); isConfirmed {
		return nil
	}
	var response mountResponse
	switch _, err := c.call(ctx, request{method: http.MethodGet, path: "sys/internal/ui/mounts/" + mount, result: &response}); {
	case err != nil && (err.Kind == ErrDenied || err.Kind == ErrNotFound):
		return nil // the request itself gets the more exact error
	case err != nil:
		return err
	case response.Data.Options.Version != "2":
		return &Error{Kind: ErrInvalid, message: "`" + mount + "` is not a KV version 2 mount"}
	}
	c.versionedMounts.Store(strings.Clone(mount), struct{}{})
	return nil
}

type aliasesResponse struct {
	Data struct{ Aliases map[string]int }
}

func (r *aliasesResponse) complete() bool { return r.Data.Aliases != nil }

// Aliases returns the version that each alias of a secret points to.
func (c *Client) Aliases(ctx context.Context, reference string) (map[string]int, error) {
	ref, path, err := parseVaultPath(reference, "aliases")
	if err != nil {
		return nil, err
	}
	if err := c.checkMount(ctx, ref); err != nil {
		return nil, err
	}
	var response aliasesResponse
	if _, err := c.call(ctx, request{method: http.MethodGet, path: path, result: &response}); err != nil {
		return nil, err
	}
	maps.DeleteFunc(response.Data.Aliases, func(_ string, version int) bool { return version == 0 })
	return response.Data.Aliases, nil
}
