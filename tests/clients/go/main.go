// Calls an agent through Consul's Go client, and prints a line for each part: "ok", or what differs from the expectation.
//
// Usage:
//
//	clients calls ADDRESS            all calls except those that change the membership
//	clients membership ADDRESS...    calls that change the membership: see membership.go
//	clients acl ADDRESS              ACL calls, on an agent with ACLs enabled and no token yet
//	clients version2 ADDRESS         what is new in version 2 of the client: see version2.go
//	clients names ADDRESS            names of tokens, after `acl`
//	clients protected ADDRESS...     calls over HTTPS with a token: see protected.go
//	clients methods FILE             checks that all methods of the client were run: see methods.go
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/hashicorp/consul/api"
)

// Every part has a line in the output. A failed part does not prevent the next ones.
var parts = []part{
	{"kv", kv},
	{"txn", txn},
	{"sessions", sessions},
	{"locks", locks},
	{"lost locks", lostLocks},
	{"semaphores", semaphores},
	{"catalog", catalog},
	{"proxies", proxies},
	{"health", health},
	{"blocking", blocking},
	{"raw", raw},
	{"status", status},
	{"raft", raft},
	{"autopilot", autopilot},
	{"agent", agent},
	{"members", members},
	{"monitor", monitor},
	{"agent services", services},
	{"agent checks", checks},
	{"maintenance", maintenance},
	{"prepared queries", queries},
	{"snapshot", snapshot},
	{"events", events},
	{"coordinates", coordinates},
	{"config entries", configEntries},
	{"gateway routes", gatewayRoutes},
	{"intentions", intentions},
	{"intentions by source and destination", exactIntentions},
	{"mesh", withError(mesh)},
	{"connect", withError(connect)},
	{"disabled features", disabled},
	{"calls that the client refuses", refusals},
}

type part struct {
	name string
	run  func(*api.Client)
}

func main() {
	if len(os.Args) < 3 {
		fmt.Println("usage: clients calls|membership|acl|version2|names|protected|methods ...")
		os.Exit(2)
	}
	ok := true
	switch rest := os.Args[2:]; os.Args[1] {
	case "calls":
		client := dial(rest[0])
		for _, part := range parts {
			ok = try(part.name, func() { part.run(client) }) && ok
		}
	case "membership":
		ok = try("membership", func() { membership(rest) })
	case "acl":
		ok = try("tokens", func() { acl(rest[0]) })
	case "version2":
		client := dialVersion2(rest[0], "")
		for _, part := range newParts {
			ok = try(part.name, func() { part.run(client) }) && ok
		}
	case "names":
		ok = try("names of tokens", func() { tokenNames(dialVersion2(rest[0], ownSecret)) })
	case "protected":
		ok = protected(rest)
	case "methods":
		ok = try("methods", func() { methods(rest[0]) })
	default:
		ok = try("arguments", func() { fail("no such part: %s", os.Args[1]) })
	}
	if !ok {
		os.Exit(1)
	}
}

// failure is the panic with which the helpers below end a part.
type failure struct{ text string }

// try runs a part, prints its result, and returns whether it succeeded.
func try(name string, run func()) (ok bool) {
	defer func() {
		switch stopped := recover().(type) {
		case nil:
			fmt.Printf("%s: ok\n", name)
			ok = true
		case failure:
			fmt.Printf("%s: %s\n", name, stopped.text)
		default:
			panic(stopped)
		}
	}()
	run()
	return
}

func dial(address string) *api.Client {
	return must(api.NewClient(&api.Config{Address: address}))
}

func fail(format string, arguments ...any) {
	panic(failure{fmt.Sprintf(format, arguments...)})
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

// withError turns a function that returns an error into a part.
func withError(run func(*api.Client) error) func(*api.Client) {
	return func(client *api.Client) { check(run(client)) }
}

// must returns the value of a call that must succeed.
func must[T any](value T, err error) T {
	check(err)
	return value
}

// read is like must, for calls that also return metadata.
func read[T, M any](value T, _ M, err error) T {
	check(err)
	return value
}

// refused returns the error text of a call that must fail.
func refused(what string, err error) string {
	if err == nil {
		fail("%s was accepted", what)
	}
	return err.Error()
}

// want checks a value.
func want(what string, got, wanted any) {
	if fmt.Sprint(got) != fmt.Sprint(wanted) {
		fail("%s is %v instead of %v", what, got, wanted)
	}
}

// wantError checks that a call fails with this text in its error.
func wantError(what string, err error, part string) {
	if text := refused(what, err); !strings.Contains(text, part) {
		fail("%s: %q has no %q", what, text, part)
	}
}
