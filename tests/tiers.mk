# The tests that `cargo test` leaves out. The Makefile runs this file from the root with two jobs, and sets PARTS: local, kube or both.
#
#   tier            targets of `cargo test`       targets with `test = false`
#   make test       tests without #[ignore]
#   make test-e2e   tests with #[ignore]          tests without #[ignore]
#   make test-all   also `mod nightly`            also tests with #[ignore]; NIGHTLY is set

SHELL := bash
.PHONY: all build simulations local kube
# The two jobs of make must not limit those of cargo.
unexport MAKEFLAGS MFLAGS

TEST_DEADLINE ?= $(if $(NIGHTLY),3h,50m)
KUBE_NODES ?= $(if $(NIGHTLY),3,1)
TEST := $(CARGO) test --locked --no-fail-fast --config 'target."cfg(all())".runner="timeout --foreground --verbose $(TEST_DEADLINE)"'

LOCAL_TARGETS := --test={processes,chaos,clients,mesh,programs,web}
TOOL_TARGETS := --features=tests/tools --bin={bench,compare} $(if $(NIGHTLY),--test=hollow_clients)

IGNORED := --ignored --skip=soak:: $(if $(NIGHTLY),,--skip=nightly::)
# One ignored test stores the data of a release in the source tree.
VARIANTS := $(if $(NIGHTLY),--include-ignored --skip=make_the_)

# Leaves out a test that cannot run here, and says what it needs.
skip = --skip=$(1)$(info skipped: $(1) needs $(2))
LOCAL_SKIPS = $(if $(filter 0,$(shell id -u)),,$(call skip,applications_reach_the_mesh_without_upstreams,root)) \
    $(if $(NIGHTLY),$(if $(CONSUL),,$(call skip,envoy_works_with_a_bootstrap_generated_by_consul,CONSUL=PATH of a Consul binary)))
KUBE_SKIPS = $(if $(NIGHTLY),$(if $(HELM),,$(call skip,helm_4_wait_succeeds_when_a_node_for_the_servers_appears_late,HELM=PATH of Helm 4.2)))

has = $(filter $(1),$(PARTS))

all: $(if $(call has,local),simulations) $(PARTS)

build:
	$(CARGO) build --workspace --locked --bin=agent --bin=operator
	$(if $(call has,local),$(TEST) --workspace --test=in_memory $(LOCAL_TARGETS) --no-run)
	$(if $(call has,local),$(TEST) --workspace $(TOOL_TARGETS) --no-run)
	$(if $(call has,kube),$(TEST) --workspace --test kube --no-run)
	tests/releases/build 0.7.0

# Tests of real processes leave a third of the CPU time unused. The simulations depend on no timing, and get that time.
simulations: build
	@code=0; { \
	    nice -n 19 $(TEST) --workspace --quiet --test=in_memory -- $(VARIANTS) || code=1; \
	    nice -n 19 $(TEST) --workspace --quiet --test=simulation -- $(IGNORED) || code=1; \
	} </dev/null >target/simulations.log 2>&1; cat target/simulations.log; exit $$code

local: build
	code=0; \
	$(TEST) --workspace --tests -- $(IGNORED) --skip=simulation:: || code=1; \
	$(TEST) --workspace $(TOOL_TARGETS) -- $(VARIANTS) || code=1; \
	$(TEST) --workspace $(LOCAL_TARGETS) -- $(VARIANTS) $(LOCAL_SKIPS) || code=1; \
	exit $$code

# After `local`, because both depend on timing.
# kind's control plane requests about one CPU. On a small machine, the pods of four tests would not all be scheduled.
kube: build $(call has,local)
	@trap 'tests/kube/testbed down' EXIT; threads=4; \
	if [[ $$(tests/kube/testbed provider) == kind ]] && (($$(nproc) < 4)); then threads=2; fi; \
	tests/kube/testbed up $(KUBE_NODES) && tests/kube/testbed images && \
	tests/kube/testbed run $(TEST) --offline --workspace --test kube -- --test-threads=$$threads $(VARIANTS) $(KUBE_SKIPS) $(KUBE_TESTS)
