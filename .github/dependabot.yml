version: 2
updates:
  # Importable modules require old versions of go-redis and client_golang, so
  # that users can choose their own. CI also tests the newest go-redis.
  - package-ecosystem: gomod
    directories:
      - /
      # The examples must require the same versions as the library.
      - /examples
      - /prometheus
      - /otel
    schedule:
      interval: monthly
    groups:
      library:
        patterns: ["*"]
    ignore:
      - dependency-name: github.com/redis/go-redis/v9
        update-types: ["version-update:semver-minor", "version-update:semver-patch"]
      - dependency-name: github.com/prometheus/client_golang
        update-types: ["version-update:semver-minor", "version-update:semver-patch"]
      - dependency-name: go.opentelemetry.io/* # newer ones need a newer Go
        update-types: ["version-update:semver-minor"]

  - package-ecosystem: gomod
    directories: # .ci/run checks that every module is listed
      - /bench
      - /cmd/redislock
      - /examples/migration
      - /internal/test/alerts
      - /internal/test/linearizability
    schedule:
      interval: monthly
    groups:
      nested-modules:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
