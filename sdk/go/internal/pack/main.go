// Pack writes the module in the working directory into a directory with the layout of a module proxy.
package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	"keyward.example/keyward"
)

const (
	module  = "keyward.example/keyward"
	version = "v" + keyward.Version
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: pack DIRECTORY")
	}
	if err := pack(filepath.Join(os.Args[1], module, "@v")); err != nil {
		log.Fatal(err)
	}
}

func pack(directory string) error {
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		return err
	}
	content, err := archive()
	if err != nil {
		return err
	}
	return errors.Join(
		os.MkdirAll(directory, 0o755),
		write(directory, version+".zip", content),
		write(directory, version+".mod", goMod),
		write(directory, version+".info", fmt.Appendf(nil, "{\"Version\":%q}\n", version)),
		write(directory, "list", []byte(version+"\n")),
	)
}

// archive has no timestamps, so the same sources give the same bytes.
func archive() ([]byte, error) {
	sources, err := filepath.Glob("*.go")
	if err != nil {
		return nil, err
	}
	var buffer bytes.Buffer
	archive := zip.NewWriter(&buffer)
	for _, name := range append(sources, "go.mod", "LICENSE", "README.md", "examples/app/main.go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		file, err := archive.Create(module + "@" + version + "/" + name)
		if err != nil {
			return nil, err
		}
		if _, err := file.Write(content); err != nil {
			return nil, err
		}
	}
	err = archive.Close()
	return buffer.Bytes(), err
}

// write renames a finished file into place, because another run may use the same directory.
func write(directory, name string, content []byte) error {
	temporary := filepath.Join(directory, fmt.Sprintf(".%s.%d", name, os.Getpid()))
	if err := os.WriteFile(temporary, content, 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, filepath.Join(directory, name))
}
