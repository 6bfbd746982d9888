##@ Released interfaces
.PHONY: stability stability-mutations rehearsal

stability:      ## compares the build with the released interfaces
	PYTHONPATH=scripts:crates/cli/python python3 -B -m unittest --quiet stability.tests
	scripts/lint/toolchain-check scripts/stability/check

stability-mutations: ## plants breaking changes; the check of the released interfaces has to reject each
	scripts/stability/mutations

rehearsal:      ## extends the protocol, settings and metrics in a scratch copy, following the documented recipes
	scripts/rehearsal/run $(ARGS)
