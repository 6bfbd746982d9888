##@ Releases
.PHONY: release test-release test-install draft-release api-docs

release:        ## archives, Debian packages, wheels, images and the chart, with checksums, SBOMs and notices, in .build/release
	scripts/release/build

test-release:   ## produce, a group and a transaction on each artifact in .build/release, arm64 under emulation; needs root
	integration-tests/programs/test-release

test-install:   ## installs the binary, the Rust crate and the wheel from packages and git URLs; PROFILE=optimized builds faster
	integration-tests/run --only install

draft-release:  ## uploads .build/release to a draft of the GitHub release TAG
	scripts/setup/tool gh release create "$${TAG:?set TAG to the tag of the release}" --draft --verify-tag --notes "See CHANGELOG.md." .build/release/*

api-docs:       ## the Rust API's documentation, in target/doc; fails on a warning
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps --lib --keep-going --quiet
