// The application in Go's net/http. calls.py describes its paths.
package main

import (
	"context"
	"crypto/sha1"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A login belongs to one connection.
type login struct {
	user         string
	isChallenged bool
}

type loginKey struct{}

func logIn(response http.ResponseWriter, request *http.Request) {
	state := request.Context().Value(loginKey{}).(*login)
	scheme, token, _ := strings.Cut(request.Header.Get("Authorization"), " ")
	challenge := "NTLM"
	if scheme == "NTLM" && strings.HasPrefix(token, "TlRMTVNTUAAB") {
		*state = login{isChallenged: true}
		challenge = "NTLM TlRMTVNTUAACAAAA"
	} else if scheme == "Negotiate" || (scheme == "NTLM" && state.isChallenged) {
		*state = login{user: token}
	}
	if state.user == "" {
		response.Header().Set("WWW-Authenticate", challenge)
		response.WriteHeader(http.StatusUnauthorized)
	}
	io.WriteString(response, state.user)
}

func answer(response http.ResponseWriter, request *http.Request) {
	body, readError := io.ReadAll(request.Body)
	var status, size int
	_, pathError := fmt.Sscanf(request.URL.Path, "/%d/%d", &status, &size)
	query := request.URL.Query()
	wait, waitError := time.ParseDuration(query.Get("wait") + "ms")
	if readError != nil || pathError != nil || waitError != nil {
		response.WriteHeader(http.StatusBadRequest)
		return
	}
	line := fmt.Sprintf("%s %s %x\n", request.Method, request.RequestURI, sha1.Sum(body))
	time.Sleep(wait)
	if query.Get("stream") != "1" {
		response.Header().Set("Content-Length", strconv.Itoa(size))
	}
	response.WriteHeader(status)
	io.WriteString(response, strings.Repeat(line, size/len(line)+1)[:size])
}

func main() {
	http.HandleFunc("/login", logIn)
	http.HandleFunc("/", answer)
	server := http.Server{
		Addr: "127.0.0.1:" + os.Args[1],
		ConnContext: func(parent context.Context, _ net.Conn) context.Context {
			return context.WithValue(parent, loginKey{}, &login{})
		},
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stop
	if err := server.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
}
