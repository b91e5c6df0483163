package main

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"sort"
	"strings"

	"github.com/hashicorp/consul/api"
)

// Methods of the client that are not run here, with the reason. A name that ends in a dot covers all methods of that type.
var notRun = map[string]string{
	// Not supported by Consul's community edition.
	"Namespaces.":               enterprise,
	"Partitions.":               enterprise,
	"Operator.AreaCreate":       enterprise,
	"Operator.AreaDelete":       enterprise,
	"Operator.AreaGet":          enterprise,
	"Operator.AreaJoin":         enterprise,
	"Operator.AreaList":         enterprise,
	"Operator.AreaMembers":      enterprise,
	"Operator.AreaUpdate":       enterprise,
	"Operator.AuditHash":        enterprise,
	"Operator.LicenseGet":       enterprise,
	"Operator.LicenseGetSigned": enterprise,
	"Operator.LicensePut":       enterprise,
	"Operator.LicenseReset":     enterprise,
	"Operator.SegmentList":      enterprise,

	"Debug.": "there are no profiles of a Go runtime; 404 as without enable_debug",

	"ACL.Create":              legacy,
	"ACL.Update":              legacy,
	"ACL.Destroy":             legacy,
	"ACL.Clone":               legacy,
	"ACL.Info":                legacy,
	"ACL.List":                legacy,
	"ACL.RulesTranslate":      legacy,
	"ACL.RulesTranslateToken": legacy,
	"ACL.OIDCAuthURL":         browser,
	"ACL.OIDCCallback":        browser,

	"Census.":                 version2,
	"Client.ImportedServices": version2,

	"Operator.FeatureGateGet":  noGates,
	"Operator.FeatureGateList": noGates,
	"Operator.FeatureGateSet":  noGates,

	"Peerings.": "cluster peering is off, and refused like in Consul",
}

const (
	enterprise = "Consul Enterprise"
	browser    = "a login in a browser, which tests/processes/security/acl/login/oidc.rs simulates"
	version2   = "run with version 2 of the client, in version2.go"
	noGates    = "there are no feature gates"
	legacy     = "tokens of Consul before 1.4, without endpoints since then"
)

// Methods that only return an object with further methods, or change a setting of the client.
var access = regexp.MustCompile(`^Client\.(ACL|Census|Debug|DiscoveryChain|Internal|Namespaces|Partitions|Peerings|Headers|AddHeader|SetHeaders)$`)

// all lists the methods of the client and of the objects that it returns, such as "KV.Get".
func all() []string {
	var names []string
	client := reflect.TypeOf(&api.Client{})
	types := map[reflect.Type]bool{client: true}
	for at := range client.NumMethod() {
		method := client.Method(at).Type
		for out := range method.NumOut() {
			if result := method.Out(out); result.Kind() == reflect.Pointer && result.Elem().PkgPath() == client.Elem().PkgPath() {
				types[result] = true
			}
		}
	}
	for of := range types {
		// Metadata of answers has no methods that call the agent.
		if strings.HasSuffix(of.Elem().Name(), "Meta") {
			continue
		}
		for at := range of.NumMethod() {
			names = append(names, of.Elem().Name()+"."+of.Method(at).Name)
		}
	}
	sort.Strings(names)
	return names
}

// methods checks that every method was run or is in notRun, from the coverage (`go tool covdata func`).
func methods(file string) {
	line := regexp.MustCompile(`(?m):\s+\*?(\w+\.\w+)\s+([0-9.]+)%`)
	run := map[string]bool{}
	for _, found := range line.FindAllStringSubmatch(string(must(os.ReadFile(file))), -1) {
		run[found[1]] = run[found[1]] || found[2] != "0.0"
	}
	var wrong []string
	used := map[string]bool{}
	count := map[string]int{}
	for _, name := range all() {
		family, _, _ := strings.Cut(name, ".")
		key := name
		if notRun[key] == "" {
			key = family + "."
		}
		reason := notRun[key]
		used[key] = true
		ran, known := run[name]
		switch {
		case access.MatchString(name):
		case !known:
			wrong = append(wrong, name+": not in the coverage, was the program built with -cover?")
		case ran && reason != "":
			wrong = append(wrong, name+": was run, but is listed as "+reason)
		case !ran && reason == "":
			wrong = append(wrong, name+": was not run, and is not listed")
		case ran:
			count["run"]++
		default:
			count[reason]++
		}
	}
	for name, reason := range notRun {
		if !used[name] {
			wrong = append(wrong, name+": listed as "+reason+", but there is no such method")
		}
	}
	if len(wrong) > 0 {
		sort.Strings(wrong)
		fail("\n%s", strings.Join(wrong, "\n"))
	}
	fmt.Fprintln(os.Stderr, "methods of the client:", count)
}

// refusals runs calls that the client itself refuses, because Consul no longer has endpoints for them.
func refusals(client *api.Client) {
	agent := client.Agent()
	for _, old := range []func(string, *api.WriteOptions) (*api.WriteMeta, error){
		agent.UpdateACLToken, agent.UpdateACLAgentToken, agent.UpdateACLAgentMasterToken, agent.UpdateACLReplicationToken,
	} {
		want("the refusal", second(old("x", nil)), "Legacy ACL Tokens were deprecated in Consul 1.4")
	}
}
