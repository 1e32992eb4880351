# Everyday commands. `make ci` must pass before a change is merged.

.PHONY: help fmt lint short test race cover mutation bench script tidy pin ci

help: ## list the targets
	@awk -F':.*## ' '/^[a-z]+:.*## / { printf "%-10s%s\n", $$1, $$2 }' Makefile

fmt: ## format all Go files
	gofmt -s -w .

lint: ## run gofmt, shellcheck, go vet, staticcheck, errorlint and luacheck
	bash .ci/run format build lint errorlint
	REDISLOCK_REQUIRE_REDIS=1 go test -count=1 -run '^TestScriptsPassLuacheck$$' .

short: ## run the library's quick tests, which need only Go
	go test -short ./...

test: ## test the published modules; server tests are skipped without redis-server
	go test -count=1 ./...
	go -C cmd/redislock test -count=1 ./...
	go -C otel test -count=1 ./...
	go -C prometheus test -count=1 ./...

race: ## test the library with the race detector
	go test -count=1 -race ./...

cover: ## write the library's coverage to cover.out; TESTS selects the suites
	go test -coverprofile=cover.out \
		-coverpkg="$$(go list ./... | grep -vE "/internal/(test/|memnet)" | paste -sd, -)" $(or $(TESTS),./...)
	@go tool cover -func=cover.out | tail -n 1

mutation: ## run mutation tests; see .ci/mutation for its settings
	bash .ci/mutation

bench: ## run the Go benchmarks (needs redis-server); bench/ compares libraries
	go test -run '^$$' -bench . -benchmem .

script: ## print the script NAME as Redis runs it, with the origin of each line
	@go run ./internal/test/printscript $(NAME)

tidy: ## tidy go.mod and go.sum in every module
	bash .ci/modules tidy

pin: ## make the published modules require the library at HEAD, which must be on main
	bash .ci/modules pin

ci: ## run the default checks, installing what is missing
	bash .ci/run
