// A Go service on Sarama. It panics on the first error or wrong result.
//
//	service SCENARIO BOOTSTRAP VERSION TOPIC GROUP
//	service teller BOOTSTRAP TRANSFERS LEDGER GROUP ID
//	service tail BOOTSTRAP TOPIC GROUP RACK
package main

import (
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const timeout = 60 * time.Second

func main() {
	sarama.Logger = log.Default()
	name, brokers, args := os.Args[1], strings.Split(os.Args[2], ","), os.Args[3:]
	if name == "teller" {
		runTeller(brokers, args[0], args[1], args[2], args[3])
		return
	}
	if name == "tail" {
		runTail(brokers, args[0], args[1], args[2])
		return
	}
	scenarios[name](scenario{brokers: brokers, version: args[0], topic: args[1], group: args[2]})
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect[T any](what string, got, want T) {
	if !reflect.DeepEqual(got, want) {
		log.Panicf("%s: got %v, want %v", what, got, want)
	}
}

func waitUntil(what string, condition func() bool) {
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Panicf("waited %v for %s", timeout, what)
		}
	}
}
