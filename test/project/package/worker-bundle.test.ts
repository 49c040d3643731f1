// Checks that the deployed Worker contains no cryptography written in JavaScript, because it would
// exceed the Free plan's CPU limit per request. The exceptions are BLAKE3, which is small and has
// no native version, and the verification of IPNS signatures. Such code is easy to include by
// accident, because a bundler adds everything that a dynamic import might load.
//
// The backend's client is left out, because only its Durable Object evaluates it.

import { build } from 'esbuild'
import { expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'

async function filesIn(entry: string): Promise<readonly string[]> {
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: [entry],
    bundle: true,
    format: 'esm',
    conditions: ['workerd', 'worker', 'browser'],
    external: ['cloudflare:*', 'node:*', '*/server/member/backend-client.ts'],
    loader: { '.sql': 'text' },
    metafile: true,
    write: false,
    logLevel: 'silent',
  })

  return Object.keys(metafile.inputs)
}

const blake3 = await filesIn('protocol/dht/crypto/blake3.ts')
const ipns = await filesIn('workers/dht/ipfs/index.ts')

const javascriptCrypto = (files: readonly string[]) =>
  files.filter(
    (path) =>
      !blake3.includes(path) &&
      !ipns.includes(path) &&
      (path.includes('@noble/') || path === 'protocol/core/crypto/noble.ts'),
  )

it('keeps lattice cryptography out of the Worker bundle', async () => {
  const files = await filesIn('workers/index.ts')
  expect(files).toContain('protocol/core/crypto/platform-suite.ts')
  expect(javascriptCrypto(files)).toEqual([])
})

it('bundles BLAKE3 without any other callable algorithm', () => {
  const brought = blake3
    .filter((path) => path.includes('@noble/'))
    .map((path) => path.replace(/^.*@noble\//, ''))
  expect(brought.sort()).toEqual(
    ['_blake', '_md', '_u64', 'blake2', 'blake3', 'utils']
      .map((name) => `hashes/${name}.js`)
      .sort(),
  )
})

it('bundles DHT verification without lattice cryptography', async () => {
  for (const entry of [
    'protocol/dht/crypto/record-signature.ts',
    'protocol/dht/crypto/provider-list.ts',
    'protocol/dht/mesh/crypto/node-id.ts',
  ]) {
    expect(javascriptCrypto(await filesIn(entry))).toEqual([])
  }
})

it("detects lattice cryptography in the client's bundle, which shows that the check works", async () => {
  expect(
    javascriptCrypto(await filesIn('protocol/core/crypto/suite-selector.ts')).length,
  ).toBeGreaterThan(2)
})
