# `make help` lists the targets.

CARGO ?= cargo
SEEDS ?= 200
ROUNDS ?= 50
LONG_ROUNDS ?= 10
FRESH_SUITES ?= bookworm trixie
FRESH_ACCOUNTS ?= root user
DEMO_DIR ?= target/demo
# The demo's ConsulCluster, which the user may edit while it runs.
DEMO_FILE = $(DEMO_DIR:/=).yaml
# The machines for which a release has programs, as Debian calls them.
ARCHITECTURES ?= amd64 arm64
export PATH := $(CURDIR)/target/tools/bin:$(HOME)/.cargo/bin:$(PATH):/usr/sbin:/sbin

# How long `make verify` tries to fetch the advisory database, in seconds.
ADVISORIES_WITHIN ?= 60
ADVISORIES = cargo-deny --offline check advisories

# Features of shared dependencies follow from the packages that a command names. All commands for tests name the whole workspace,
# or cargo would compile the agent and the operator again for some of them.
PROGRAMS := --workspace --locked --bin agent --bin operator
# Enables the binaries `bench` and `compare`.
TOOLS := --features tests/tools

# Release programs are compiled without the features that tests need; those of images for what `make profile` has counted, if
# it has. Their command names nothing else, or the profile would not fit (deploy/release/profile).
RELEASE := $(CARGO) build --release --locked
PROFILED = RUSTFLAGS="$$RUSTFLAGS $$(cat target/profile/rustflags 2>/dev/null)" $(RELEASE)
RELEASE_PROGRAMS := -p agent -p operator --bin agent --bin operator

# All targets share one unoptimised build. From the first `lint` on, clippy compiles our crates for it, so that they need no
# second pass. Until then it would only delay the first cluster.
LINTED = $(if $(wildcard target/linted),RUSTC_WORKSPACE_WRAPPER=clippy-driver)
BUILD = $(LINTED) $(CARGO) build
# Incremental compilation and line tables would delay the first cluster and the first test.
export CARGO_PROFILE_DEV_INCREMENTAL ?= false
export CARGO_PROFILE_DEV_DEBUG ?= false
# Huge pages for the compiler's allocator, jemalloc: page faults are expensive, most of all in virtual machines.
export MALLOC_CONF ?= thp:always,metadata_thp:always
# Otherwise each test program would ask cargo for the binaries (tests/harness/binary.rs).
export BINARIES_ARE_BUILT := 1
# Recipes and scripts take the binaries from target/, also if the user has configured another directory for cargo.
export CARGO_TARGET_DIR := $(CURDIR)/target
# The address, token and certificates of the user's own Consul must not reach the commands that tests run.
unexport $(filter-out CONSUL_BASE CONSUL_NOTE,$(filter CONSUL_%,$(.VARIABLES)))

# The steps share the target directory and the cores.
.NOTPARALLEL:
.DEFAULT_GOAL := demo
.PHONY: help screenshots demo checks docs test test-crate test-all test-local test-kube lint bench compare verify fix soak old-bugs advisories \
    try-advisories cargo-deny licences workflows sbom images push-images release compare-migration profile test-containers kind test-e2e test-web test-fresh

## Lists the targets
help:
	@awk '/^## / { text[n++] = substr($$0, 4); next } \
	    n { sub(/:.*/, ""); for (i = 0; i < n; i++) printf "%-18s %s\n", i ? "" : $$0, text[i]; n = 0 }' $(MAKEFILE_LIST)

# In a terminal it goes on until Ctrl-C, so that one can kill agents and watch. Otherwise it ends by itself.
## Builds both binaries, and forms a cluster on this machine by the manual bootstrap
## DEMO_WAIT=1: runs until Ctrl-C also if the output is no terminal
demo:
	@tests/scripts/setup build
	$(BUILD) $(PROGRAMS)
	@[ -e $(DEMO_FILE) ] || install -D -m 600 operator/local/demo.yaml $(DEMO_FILE)
	@if [ -t 1 ] || [ -n "$(DEMO_WAIT)" ]; then \
	    exec target/debug/operator local up $(DEMO_FILE) --dir $(DEMO_DIR); \
	else \
	    target/debug/operator local up $(DEMO_FILE) --dir $(DEMO_DIR) --detach && \
	    target/debug/operator local status --dir $(DEMO_DIR); \
	    code=$$?; target/debug/operator local down --dir $(DEMO_DIR); exit $$code; \
	fi

## Creates a cluster with kind, and installs the operator there, from the build of `demo`
## On a system other than Linux, it compiles inside Docker
kind:
	@deploy/kind check
ifeq ($(shell uname -s),Linux)
	@tests/scripts/setup build
	$(BUILD) $(PROGRAMS)
endif
	deploy/kind

# The parts of the checks that each goal selects, in the order in which they run. Without a part, `checks` runs all.
for = $(if $(filter $(1),$(MAKECMDGOALS)),$(2))
NIGHTLY ?= $(call for,test-all,1)
SELECTED = $(if $(call for,test-all,all),$(PARTS),$(call for,lint verify,lint) $(call for,docs verify,docs) $(call for,test test-local test-e2e,test) \
    $(call for,test-local test-e2e,simulations processes clients) $(call for,test-kube test-e2e,kube))

# One run has the parts of all goals, so that they share a build and a table of times. The goals' own empty commands keep make from
# saying that nothing was done.
checks:
	$(if $(call for,test-all,all),,$(if $(filter command,$(origin PARTS)),$(error PARTS selects parts of `make test-all` only)))
	@exec env $(LINTED) CARGO="$(CARGO)" NIGHTLY="$(NIGHTLY)" tests/scripts/checks $(SELECTED)

## `cargo test`: unit tests, a few simulations, and the main paths on real processes; needs only Rust and a C compiler
test: checks ; @:

# tests-processes has no library, so it is not compiled. It selects the features of the whole workspace.
## The unit tests of one crate, such as CRATE=agent-state, compiled incrementally; TESTS=lock: only tests with this in their name
test-crate:
	$(if $(CRATE),,$(error Name the crate, as in `make test-crate CRATE=agent-state`))
	$(LINTED) $(CARGO) test --locked $(addprefix --config profile.dev.package.$(CRATE).,incremental=true opt-level=0 codegen-units=256) \
	    -p $(CRATE) -p tests-processes --lib -- $(TESTS)

## All tests of CI; installs what they need: Kubernetes, a browser, Envoy, third-party clients, the last release
test-e2e: checks ; @:

## `lint`, `docs` and `test-e2e`, with the variants: slow tests, more seeds, third-party programs, three nodes of the newest Kubernetes
## PARTS="processes kube-1": only these parts; it prints which parts have passed on this commit
test-all: checks ; @:

## `test-e2e` without Kubernetes
test-local: checks ; @:

## The tests on Kubernetes: on kind or, without Docker, on tests/kube/bare
## KUBE_TESTS=admission: only tests with this in their name; KUBE_NODES=3: more nodes; KUBERNETES=1.37.4: this version
## NIGHTLY=1: with the variants
test-kube: checks ; @:

## The tests of the web interface, in a browser
test-web:
	@tests/scripts/setup build browser
	$(BUILD) $(PROGRAMS)
	$(LINTED) $(CARGO) test --workspace --locked --test web

## Tries `demo` and `test` on minimal Debian systems, as root and as an ordinary user; needs root
## FRESH_SUITES=trixie FRESH_ACCOUNTS=user: one of the four runs
test-fresh:
	@tests/scripts/setup build fresh
	for suite in $(FRESH_SUITES); do for account in $(FRESH_ACCOUNTS); do tests/scripts/fresh-system $$suite $$account || exit; done; done

## Records a profile for 15 minutes, with which `images` builds faster binaries for this kind of machine
profile:
	deploy/release/profile

# The programs as `cargo install` builds them. BENCH=kube makes a Kubernetes of its own.
## Measures beside etcd, and writes the tables of docs/reference/benchmarks.md
## CONSUL=PATH: also beside that Consul binary; CONSUL_NOTE=TEXT: how it was built
## BENCH=cluster, disk, failover, kv, watchers, dns or catalog: prints one part of the summary
## BENCH=width, health, watches, large, production, mesh, hollow, kube or instructions: writes a table of its own
bench:
	@tests/scripts/setup build local
	$(RELEASE) $(RELEASE_PROGRAMS) $(if $(filter instructions,$(BENCH)),--features rustix/use-libc-auxv)
	$(RELEASE) --config tests/bench/unused.toml -p tests $(TOOLS) --bin bench
	@if [ "$(BENCH)" != kube ]; then CONSUL="$(CONSUL)" target/release/bench; exit; fi; \
	tests/scripts/setup kube && tests/kube/testbed up && tests/kube/testbed images target/release && \
	    tests/kube/testbed run target/release/bench; \
	code=$$?; tests/kube/testbed down; exit $$code

## Takes the screenshots of the manual again, with Chromium
screenshots:
	$(BUILD) $(PROGRAMS)
	cd agent/api/ui && npm ci --silent
	cd agent/api/ui && SERVERS=http://127.0.0.1:8500 node --test screenshots.js

## Sends the same requests to the agent and to CONSUL=PATH, and prints the differences
## GROUP="kv acl": only these files of tests/compare/requests; GROUP=random or random-agent, SEED=N: one seed again
compare:
	$(BUILD) $(PROGRAMS) $(TOOLS) --bin compare
	CONSUL="$(CONSUL)" target/debug/compare $(GROUP)

## Copies a cluster of CONSUL=PATH with `agent migrate`, and prints the times
compare-migration:
	$(BUILD) $(PROGRAMS)
	CONSUL="$(CONSUL)" tests/scripts/migrate-from-consul

# With openraft's check of its own state, which the profile turns off for the other tests.
CHECKED := --config profile.dev.package.validit.debug-assertions=true
## Repeats what is random: simulated clusters, faults on real processes, changes of a mesh, access control, `old-bugs`
## SEEDS=200 of each scenario, ROUNDS=50 short faults, LONG_ROUNDS=10 of a minute; SEED=N: one seed again
soak:
	SEEDS=$(SEEDS) $(CARGO) test --workspace --locked --profile soak --test simulation -- --include-ignored --nocapture
ifndef SEED
	$(CARGO) test --locked --profile soak -p agent-raft --lib -- --ignored --nocapture soak::
	$(CARGO) test --locked --profile soak -p operator-plan --lib -- --ignored --nocapture exploration
	$(CARGO) build $(PROGRAMS) $(CHECKED)
	ROUNDS=$(ROUNDS) $(CARGO) test --workspace --locked $(CHECKED) --test chaos
	ROUNDS=$(LONG_ROUNDS) FAULT_SECONDS=60 $(CARGO) test --workspace --locked $(CHECKED) --test chaos
	SEEDS=$(SEEDS) $(CARGO) test --locked --profile soak -p operator --test in_memory --test lifecycle -- --include-ignored simulation a_fault_in_any_request
	SEEDS=$(SEEDS) $(CARGO) test --workspace --locked $(CHECKED) --test mesh random_changes
	SEEDS=$(SEEDS) $(CARGO) test --workspace --locked $(CHECKED) --test access
	$(MAKE) --no-print-directory old-bugs
endif

## Puts old bugs back into a copy of the sources: the simulation must find each of them
old-bugs:
	CARGO=$(CARGO) tests/simulation/bugs/run

## Checks format, lints, scripts and generated files
lint: checks ; @:

## Builds the API documentation, and fails on warnings
docs: checks ; @:

## `lint` and `docs`, and checks dependencies and workflows; changes no file
verify: checks licences workflows try-advisories

## Corrects what `lint` finds, where that is possible
fix:
	$(CARGO) fmt --all
	$(CARGO) clippy --workspace $(TOOLS) --all-targets --locked --fix --allow-dirty --allow-staged
	$(CARGO) clippy --workspace $(TOOLS) --test '*' --locked --fix --allow-dirty --allow-staged
	$(BUILD) $(PROGRAMS)
	tests/scripts/generated write

cargo-deny:
	@command -v cargo-deny >/dev/null || $(CARGO) install --locked cargo-deny
	$(CARGO) fetch --locked

licences: cargo-deny
	cargo-deny --offline check licenses bans sources

# Go compiles the checker once.
workflows:
	@if command -v go >/dev/null; then \
	    go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12; \
	else \
	    echo "verify: workflows were NOT checked: Go is missing"; \
	fi

# Advisories where the database can be fetched. Where the network is missing, so is the database: that is said, and is no
# failure, or nobody could work there.
try-advisories: cargo-deny
	@if why=$$(timeout $(ADVISORIES_WITHIN) cargo-deny fetch db 2>&1); then \
	    $(ADVISORIES); \
	else \
	    why=$$(printf '%s\n' "$$why" | sed '/^$$/d' | tail -n 1); \
	    echo "verify: advisories were NOT checked, for their database cannot be had: $${why:-nothing in $(ADVISORIES_WITHIN) s}"; \
	fi

## Checks dependencies against the advisory database, and fails if that cannot be fetched
advisories: cargo-deny
	cargo-deny fetch db
	$(ADVISORIES)

# A file for each program's package, of what is linked into it. Tests and what only builds need is not in it.
## Lists what is linked into the binaries: CycloneDX files in target/sbom
sbom:
	@command -v cargo-cyclonedx >/dev/null || $(CARGO) install --locked cargo-cyclonedx
	$(CARGO) fetch --locked
	@rm -rf target/sbom && mkdir -p target/sbom
# It puts a file beside each Cargo.toml; those of the two programs are kept. For the platform on which it is run, or that of
# SBOM_TARGET.
	$(CARGO) cyclonedx --quiet --format json --spec-version 1.5 --no-build-deps $(if $(SBOM_TARGET),--target $(SBOM_TARGET))
	@mv agent/agent.cdx.json operator/operator.cdx.json target/sbom/
	@find agent operator tests -name '*.cdx.json' -delete
	@ls target/sbom/*

## Builds the images; REGISTRY=ghcr.io/me: with the names of another registry
images:
	$(PROFILED) $(RELEASE_PROGRAMS)
	deploy/images

## Builds and pushes the images
push-images:
	$(PROFILED) $(RELEASE_PROGRAMS)
	deploy/images push

# CONSUL_BASE replaces the base image, such as with one from debootstrap.
## Tests the consul image with Docker: Testcontainers, public Compose files, the Compose sample
test-containers:
	$(BUILD) $(PROGRAMS)
	deploy/image-context target/debug/agent target/image/agent-test
	docker build --tag localhost/agent:test --file deploy/agent.Dockerfile target/image/agent-test
	DOCKER_BUILDKIT=1 docker build --tag localhost/consul:test --target consul --build-arg AGENT_IMAGE=localhost/agent:test \
	    $(if $(CONSUL_BASE),--build-arg CONSUL_BASE=$(CONSUL_BASE)) .
	tests/containers/run localhost/consul:test

# The programs come first: without the tools for them, nothing else takes time.
## Builds the other files of a release in target/dist: manifest, chart, packages, archives
release:
	@tests/scripts/setup build
	deploy/release/version $(TAG)
	TAG=$(TAG) deploy/release/programs $(ARCHITECTURES)
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) $(MAKE) --no-print-directory sbom SBOM_TARGET=x86_64-unknown-linux-musl
	TAG=$(TAG) deploy/release/files
