##@ Released interfaces
.PHONY: stability stability-mutations

stability:      ## compares the build with the released interfaces
	PYTHONPATH=scripts:crates/tools/cli/python python3 -B -m unittest --quiet stability.tests
	scripts/stability/check

stability-mutations: ## plants breaking changes; the check of the released interfaces has to reject each
	scripts/stability/mutations
