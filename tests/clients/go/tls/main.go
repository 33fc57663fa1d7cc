// Command go-tls gets URLs through crypto/tls. Its arguments come in fours: a URL, a file of trusted CAs, a client's
// certificate and its key. It prints one line for each four: "ok", or the error.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"
)

func get(url, trusted, certificate, key string) error {
	cas, err := os.ReadFile(trusted)
	if err != nil {
		return err
	}
	pair, err := tls.LoadX509KeyPair(certificate, key)
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
	config.RootCAs.AppendCertsFromPEM(cas)
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	client := &http.Client{Transport: transport, Timeout: time.Minute}
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", response.Status)
	}
	return nil
}

func main() {
	for words := range slices.Chunk(os.Args[1:], 4) {
		if err := get(words[0], words[1], words[2], words[3]); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("ok")
		}
	}
}
