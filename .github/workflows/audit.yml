# Checks the dependencies for known vulnerabilities. Advisories appear without any change on our
# side, so this runs daily, and blocks only the pull requests that change a lock file.
name: Audit

on:
  schedule:
    - cron: "43 3 * * *"
  pull_request:
    paths: [package-lock.json, examples/package-lock.json]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      # The package bundles some of its devDependencies, so those are audited too.
      - run: npm audit --package-lock-only --audit-level=moderate
      # The command installs the versions in this lock file for its users.
      - run: npm audit --package-lock-only --audit-level=moderate
        working-directory: examples
