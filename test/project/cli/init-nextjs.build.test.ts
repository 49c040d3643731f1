// Tests that plain npm can resolve the app of `init --example nextjs`. The example's other tests
// install it with our lockfile and .npmrc, which a user's app does not have.
//
// npm chooses versions by the Node that it runs on, and `init` gives it the machine's own. It is on
// Node 20 that BlockNote's optional peers conflict unless the example lists `@y/y`.

import { execSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, inject, it, onTestFinished } from 'vitest'

/** With an empty cache, npm asks the registry about several hundred packages. */
const TIMEOUT_MS = 300_000

it('resolves the Next.js app, with its own single copy of Yjs and React', {
  timeout: TIMEOUT_MS,
}, () => {
  const cwd = mkdtempSync(join(tmpdir(), 'waypost-init-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))

  const env = {
    ...process.env,
    npm_config_legacy_peer_deps: 'false',
    npm_config_prefer_offline: 'true',
  }
  writeFileSync(join(cwd, 'package.json'), '{}')
  execSync(`npm install --no-audit --omit=optional "${inject('packed').tarball}"`, { cwd, env })

  // This makes npm write the app's lockfile without downloading its packages.
  const resolveOnly = { ...env, npm_config_package_lock_only: 'true' }
  execSync('npx waypost init app --example nextjs', { cwd, env: resolveOnly })

  const { packages } = JSON.parse(readFileSync(join(cwd, 'app/package-lock.json'), 'utf8'))
  for (const name of ['waypost', 'react', 'yjs', 'y-protocols']) {
    const copies = Object.keys(packages).filter((path) => path.endsWith(`node_modules/${name}`))
    expect(copies).toEqual([`node_modules/${name}`])
  }
})
