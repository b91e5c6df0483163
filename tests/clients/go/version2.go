package main

import (
	"slices"

	"github.com/hashicorp/consul/api/v2"
)

// What Consul 2.0 added, called with version 2 of its client. The other calls are the same, and its own tests run them.
var newParts = []struct {
	name string
	run  func(*api.Client)
}{
	{"services with several ports", ports},
	{"warnings about key names", keyWarnings},
	{"dates of certificate authorities", authorities},
	{"new config entries", newEntries},
	{"imported services", importedServices},
	{"license reports", licenseReports},
	{"whole services in transactions", servicesInTransactions},
}

func dialVersion2(address, token string) *api.Client {
	return must(api.NewClient(&api.Config{Address: address, Token: token}))
}

func ports(client *api.Client) {
	agent := client.Agent()
	both := api.ServicePorts{{Name: "http", Port: 8080, Default: true}, {Name: "metrics", Port: 9090}}
	check(agent.ServiceRegister(&api.AgentServiceRegistration{Name: "go-ports", Ports: both}))
	service := read(agent.Service("go-ports", nil))
	want("the ports", service.Ports, both)
	want("the default port", service.DefaultPort(), 8080)
	until("the ports are in the catalog", func() bool {
		found := read(client.Health().Service("go-ports", "", true, nil))
		return len(found) == 1 && len(found[0].Service.Ports) == 2 && found[0].Service.Ports[1].Port == 9090
	})
	check(agent.ServiceDeregister("go-ports"))
	for what, wrong := range map[string]api.ServicePorts{
		"ports without a default": {{Name: "http", Port: 8080}},
		"a port without a name":   {{Port: 8080, Default: true}},
		"a name with two ports":   {{Name: "http", Port: 8080, Default: true}, {Name: "http", Port: 8081}},
	} {
		refused(what, agent.ServiceRegister(&api.AgentServiceRegistration{Name: "go-ports", Ports: wrong}))
	}
}

func keyWarnings(client *api.Client) {
	kv := client.KV()
	want("warnings about a plain name", len(must(kv.Put(&api.KVPair{Key: "go-plain"}, nil)).Warnings), 0)
	want("warnings about a space at the end", len(must(kv.Put(&api.KVPair{Key: "go-odd "}, nil)).Warnings), 1)
	for _, key := range []string{"go-plain", "go-odd "} {
		must(kv.Delete(key, nil))
	}
}

func authorities(client *api.Client) {
	for what, list := range map[string]*api.CARootList{
		"of the servers": read(client.Connect().CARoots(nil)), "of the agent": read(client.Agent().ConnectCARoots(nil)),
	} {
		for _, root := range list.Roots {
			if root.NotBefore == nil || root.NotAfter == nil || root.DaysRemaining == nil {
				fail("an authority %s has no dates: %+v", what, root)
			}
			want("whether it is valid for more than a year", *root.DaysRemaining > 365, true)
		}
	}
}

func newEntries(client *api.Client) {
	entries := client.ConfigEntries()
	kilobytes, rate := uint32(96), 100000.0
	for _, entry := range []api.ConfigEntry{
		&api.ServiceConfigEntry{Kind: api.ServiceDefaults, Name: "go-new", Protocol: "http", MaxRequestHeadersKB: &kilobytes},
		// Without Priority, it limits nothing.
		&api.GlobalRateLimitConfigEntry{
			Kind: api.RateLimit, Name: "global", Config: &api.GlobalRateLimitConfig{ReadRate: &rate, WriteRate: &rate},
		},
	} {
		want("whether the entry is written", read(entries.Set(entry, nil)), true)
		switch found := read(entries.Get(entry.GetKind(), entry.GetName(), nil)).(type) {
		case *api.ServiceConfigEntry:
			want("the limit of headers", *found.MaxRequestHeadersKB, kilobytes)
		case *api.GlobalRateLimitConfigEntry:
			want("the rate", *found.Config.ReadRate, rate)
		default:
			fail("another kind: %v", found)
		}
		check(second(entries.Delete(entry.GetKind(), entry.GetName(), nil)))
	}
}

func importedServices(client *api.Client) {
	want("imported services", len(read(client.ImportedServices(nil))), 0)
}

func licenseReports(client *api.Client) {
	_, _, err := client.Census().Utilization(nil, nil)
	wantError("a license report", err, "404")
}

// Older clients show only the id of the service.
func servicesInTransactions(client *api.Client) {
	node := api.Node{Node: "go-new", Address: "10.1.1.2"}
	service := api.AgentService{ID: "go1", Service: "go", Port: 99, Tags: []string{"a"}}
	ok, all, _, err := client.Txn().Txn(api.TxnOps{
		{Node: &api.NodeTxnOp{Verb: api.NodeSet, Node: node}},
		{Service: &api.ServiceTxnOp{Verb: api.ServiceSet, Node: node.Node, Service: service}},
	}, nil)
	if err != nil || !ok {
		fail("a transaction: %v, %v", all, err)
	}
	found := all.Results[1].Service
	want("the service", []any{found.Service, found.Port, found.Tags}, []any{"go", 99, service.Tags})
	check(second(client.Catalog().Deregister(&api.CatalogDeregistration{Node: node.Node}, nil)))
}

// tokenNames needs an agent with ACLs, and a token that allows everything.
func tokenNames(client *api.Client) {
	acls := client.ACL()
	token := read(acls.TokenCreate(&api.ACLToken{Name: "go-name", Description: "of the team"}, nil))
	want("its name", read(acls.TokenRead(token.AccessorID, nil)).Name, "go-name")
	var names []string
	for _, one := range read(acls.TokenList(nil)) {
		names = append(names, one.Name)
	}
	want("whether the name is listed", slices.Contains(names, "go-name"), true)
	check(second(acls.TokenDelete(token.AccessorID, nil)))
}
