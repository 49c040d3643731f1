# Deploys the edge to a temporary Cloudflare account and verifies it, when someone starts this by
# hand. It needs no secrets. Cloudflare deletes the account after an hour.
name: Try a deploy

on:
  workflow_dispatch:
    inputs:
      terms:
        description: I accept Cloudflare's Terms of Service and Privacy Policy
        type: boolean
        required: true

permissions:
  contents: read

jobs:
  deploy:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - name: Require the acceptance of Cloudflare's terms
        if: ${{ !inputs.terms }}
        run: echo "A temporary account needs you to accept Cloudflare's terms." && exit 1
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - name: Deploy and verify
        # With this shell, the step fails if any command of the pipeline does.
        shell: bash
        # Whoever opens the claim URL owns the account, so it must stay out of the log.
        run: npm run deploy:try 2>&1 | sed --unbuffered '/Claim URL/d'
