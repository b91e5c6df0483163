package main

import (
	"time"

	"github.com/hashicorp/consul/api"
)

func configEntries(client *api.Client) {
	entries := client.ConfigEntries()
	resolver := &api.ServiceResolverConfigEntry{
		Kind: api.ServiceResolver, Name: "go-web", DefaultSubset: "v1", ConnectTimeout: 15 * time.Second,
		Subsets: map[string]api.ServiceResolverSubset{"v1": {Filter: "Service.Meta.version == v1"}},
		Meta:    map[string]string{"by": "go"},
	}
	want("set", read(entries.Set(resolver, nil)), true)
	found, meta, err := entries.Get(api.ServiceResolver, "go-web", nil)
	check(err)
	entry := found.(*api.ServiceResolverConfigEntry)
	want("the timeout", entry.ConnectTimeout, 15*time.Second)
	want("the subset", entry.Subsets["v1"].Filter, resolver.Subsets["v1"].Filter)
	want("the index", meta.LastIndex, entry.ModifyIndex)
	want("CAS with an old index", read(entries.CAS(entry, entry.ModifyIndex-1, nil)), false)
	entry.ConnectTimeout = 16 * time.Second
	want("CAS", read(entries.CAS(entry, entry.ModifyIndex, nil)), true)
	// Routers and splitters need an HTTP protocol.
	proxies := &api.ProxyConfigEntry{
		Kind: api.ProxyDefaults, Name: api.ProxyConfigGlobal, Config: map[string]interface{}{"x_Y": 1.0, "protocol": "http"},
	}
	want("set "+proxies.Kind, read(entries.Set(proxies, nil)), true)
	others := []api.ConfigEntry{
		&api.ServiceConfigEntry{Kind: api.ServiceDefaults, Name: "go-web", Protocol: "http"},
		&api.MeshConfigEntry{TransparentProxy: api.TransparentProxyMeshConfig{MeshDestinationsOnly: true}},
		&api.ServiceRouterConfigEntry{Kind: api.ServiceRouter, Name: "go-web", Routes: []api.ServiceRoute{{
			Match:       &api.ServiceRouteMatch{HTTP: &api.ServiceRouteHTTPMatch{PathPrefix: "/a", Methods: []string{"GET"}}},
			Destination: &api.ServiceRouteDestination{Service: "b", RequestTimeout: time.Minute},
		}}},
		&api.ServiceSplitterConfigEntry{Kind: api.ServiceSplitter, Name: "go-web", Splits: []api.ServiceSplit{
			{Weight: 90}, {Weight: 10, Service: "b"},
		}},
		&api.IngressGatewayConfigEntry{Kind: api.IngressGateway, Name: "go-in", Listeners: []api.IngressListener{
			{Port: 80, Protocol: "http", Services: []api.IngressService{{Name: "*"}}},
		}},
		&api.TerminatingGatewayConfigEntry{Kind: api.TerminatingGateway, Name: "go-out", Services: []api.LinkedService{{Name: "b"}}},
		&api.ExportedServicesConfigEntry{Name: "default", Services: []api.ExportedService{
			{Name: "b", Consumers: []api.ServiceConsumer{{Peer: "east"}}},
		}},
		&api.APIGatewayConfigEntry{Kind: api.APIGateway, Name: "go-api", Listeners: []api.APIGatewayListener{
			{Name: "a", Port: 80, Protocol: "http"},
		}},
		&api.HTTPRouteConfigEntry{Kind: api.HTTPRoute, Name: "go-http", Rules: []api.HTTPRouteRule{
			{Services: []api.HTTPService{{Name: "b", Weight: 1}}},
		}},
		&api.TCPRouteConfigEntry{Kind: api.TCPRoute, Name: "go-tcp", Services: []api.TCPService{{Name: "b"}}},
		&api.FileSystemCertificateConfigEntry{Kind: api.FileSystemCertificate, Name: "go-file", Certificate: "/c", PrivateKey: "/k"},
		&api.JWTProviderConfigEntry{Kind: api.JWTProvider, Name: "go-jwt", JSONWebKeySet: &api.JSONWebKeySet{
			Remote: &api.RemoteJWKS{URI: "https://example.com", CacheDuration: time.Minute},
		}},
		&api.RateLimitIPConfigEntry{Kind: api.RateLimitIPConfig, Name: "go-limit", Mode: "permissive", ReadRate: 5},
		proxies,
	}
	for _, entry := range others {
		kind, name := entry.GetKind(), entry.GetName()
		want("set "+kind, read(entries.Set(entry, nil)), true)
		list := read(entries.List(kind, nil))
		want("the number of "+kind, len(list), 1)
		want("the name of a "+kind, list[0].GetName(), name)
		want("the kind of a "+kind, read(entries.Get(kind, name, nil)).GetKind(), kind)
		must(entries.Delete(kind, name, nil))
		want("remaining entries of "+kind, len(read(entries.List(kind, nil))), 0)
	}
	current := read(entries.Get(api.ServiceResolver, "go-web", nil))
	old := read(entries.DeleteCAS(api.ServiceResolver, "go-web", entry.ModifyIndex, nil))
	want("a deletion with an old index", old, false)
	index := current.GetModifyIndex()
	want("a deletion", read(entries.DeleteCAS(api.ServiceResolver, "go-web", index, nil)), true)
	refused("reading an entry that was deleted", third(entries.Get(api.ServiceResolver, "go-web", nil)))
	wrong := &api.ServiceSplitterConfigEntry{Kind: api.ServiceSplitter, Name: "go-web"}
	refused("a splitter without splits", third(entries.Set(wrong, nil)))
}

// gatewayRoutes writes the newest settings of API gateways. The client sends the filters that are not set as null.
func gatewayRoutes(client *api.Client) {
	entries := client.ConfigEntries()
	limits := &api.UpstreamLimits{PassiveHealthCheck: &api.PassiveHealthCheck{Interval: time.Second, MaxFailures: 3}}
	header := api.HTTPHeaderMatch{Match: api.HTTPHeaderMatchExact, Name: "x-test", Value: "1", Invert: true}
	gateway := &api.APIGatewayConfigEntry{Kind: api.APIGateway, Name: "go-edge", Defaults: limits, Listeners: []api.APIGatewayListener{
		{Name: "a", Port: 80, Protocol: "grpc"}, {Name: "b", Port: 81, Protocol: "http2"},
	}}
	route := &api.HTTPRouteConfigEntry{Kind: api.HTTPRoute, Name: "go-route", Rules: []api.HTTPRouteRule{{
		Matches:  []api.HTTPMatch{{Headers: []api.HTTPHeaderMatch{header}}},
		Filters:  api.HTTPFilters{ExtAuthz: &api.HTTPRouteExtAuthzFilter{}, ExtProc: []api.ExtProcFilter{{Mode: "disabled"}}},
		Services: []api.HTTPService{{Name: "b", Limits: limits}},
	}}}
	for _, entry := range []api.ConfigEntry{gateway, route} {
		want("set "+entry.GetKind(), read(entries.Set(entry, nil)), true)
	}

	rule := read(entries.Get(api.HTTPRoute, route.Name, nil)).(*api.HTTPRouteConfigEntry).Rules[0]
	want("the header match", rule.Matches[0].Headers[0], header)
	want("the filters", rule.Filters.ExtProc, route.Rules[0].Filters.ExtProc)
	want("the health check", *rule.Services[0].Limits.PassiveHealthCheck, *limits.PassiveHealthCheck)

	must(entries.Delete(api.HTTPRoute, route.Name, nil))
	must(entries.Delete(api.APIGateway, gateway.Name, nil))
}
