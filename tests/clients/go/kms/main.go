// A KMS v2 plugin on Kubernetes' own gRPC server: go-kms SOCKET. Its key lasts as long as it runs.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"log"
	"os"
	"time"

	"k8s.io/kms/pkg/service"
)

const (
	keyID = "go-key-1"
	// The nonce travels as an annotation, so decrypting works only if annotations come back.
	nonceAnnotation = "nonce.kms.example.org"
)

type plugin struct{ aead cipher.AEAD }

func (plugin) Status(context.Context) (*service.StatusResponse, error) {
	return &service.StatusResponse{Version: "v2", Healthz: "ok", KeyID: keyID}, nil
}

func (p plugin) Encrypt(_ context.Context, _ string, plain []byte) (*service.EncryptResponse, error) {
	nonce := random(p.aead.NonceSize())
	return &service.EncryptResponse{
		Ciphertext:  p.aead.Seal(nil, nonce, plain, nil),
		KeyID:       keyID,
		Annotations: map[string][]byte{nonceAnnotation: nonce},
	}, nil
}

func (p plugin) Decrypt(_ context.Context, _ string, request *service.DecryptRequest) ([]byte, error) {
	nonce := request.Annotations[nonceAnnotation]
	if request.KeyID != keyID || len(nonce) != p.aead.NonceSize() {
		return nil, errors.New("the key ID or the annotation is missing")
	}
	return p.aead.Open(nil, nonce, request.Ciphertext, nil)
}

func random(size int) []byte {
	bytes := make([]byte, size)
	rand.Read(bytes)
	return bytes
}

func main() {
	block, err := aes.NewCipher(random(32))
	if err != nil {
		log.Fatal(err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(service.NewGRPCService(os.Args[1], time.Minute, plugin{aead}).ListenAndServe())
}
