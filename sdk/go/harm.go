package keyward

import (
	"net/http"
	"regexp"
	"strings"
)

// A Harm is a kind of harm, or the ID of one [Finding]. A write that is given it accepts that harm.
type Harm string

// The kinds of harm that a change of a secret can do.
const (
	HarmDrops   Harm = "drops"   // a value that the change does not name is removed, or a credential is emptied
	HarmErases  Harm = "erases"  // a current value is gone for good
	HarmInUse   Harm = "in-use"  // a program loses a variable that it has read
	HarmExposes Harm = "exposes" // somebody gets a credential that they could not read
	HarmBreaks  Harm = "breaks"  // a reference loses its variable
)

// A Finding is one harm for which the server has refused a change. It holds no value.
type Finding struct {
	Kind     Harm
	ID       Harm   // accepts just this finding
	Secret   string // the path with its mount
	Variable string // empty if the caller may not know the name
	Text     string // what would be lost
	Remedy   string // the safe way
}

var harmName = regexp.MustCompile(`^[a-z0-9-]+$`)

// harmNames returns the accepted harm as the server takes it.
func harmNames(force []Harm) ([]string, *Error) {
	names := make([]string, len(force))
	for i, harm := range force {
		if !harmName.MatchString(string(harm)) {
			return nil, configError("force takes kinds of harm and the IDs of findings")
		}
		names[i] = string(harm)
	}
	return names, nil
}

// guard asks the server to refuse all harm but the accepted. A caller who has stated the version means to replace it.
func guard(accepted []string, hasStatedVersion bool) http.Header {
	header := http.Header{"Keyward-Guard": {"true"}}
	if len(accepted) > 0 {
		header.Set("Keyward-Force", strings.Join(accepted, ","))
	}
	if hasStatedVersion {
		header.Set("Keyward-Stated-Version", "true")
	}
	return header
}
