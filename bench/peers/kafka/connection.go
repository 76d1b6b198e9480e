package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// The user that the harness creates in a secured cluster.
const user = "load"

// connectionSettings returns the settings that all clients share. If credentials is not empty, it
// names a folder with the files ca.pem and password, and the clients use TLS and SCRAM.
func connectionSettings(servers []string, credentials string) ([]kgo.Opt, error) {
	settings := []kgo.Opt{kgo.SeedBrokers(servers...)}
	if credentials == "" {
		return settings, nil
	}
	authority, err := os.ReadFile(filepath.Join(credentials, "ca.pem"))
	if err != nil {
		return nil, err
	}
	password, err := os.ReadFile(filepath.Join(credentials, "password"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authority) {
		return nil, errors.New("ca.pem has no certificate")
	}
	login := scram.Auth{User: user, Pass: string(password)}.AsSha512Mechanism()
	return append(settings, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(login)), nil
}

// connect returns a client with the shared settings and its own.
func connect(o Options, own ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(own, o.connection...)...)
}
