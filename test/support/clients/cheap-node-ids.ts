// Makes the proof of work for mesh node ids almost free in tests. Otherwise it takes a second of
// CPU time for each client that uses the DHT. The difficulty is not a setting, because a whole
// network must agree on it, so these plugins change the constant in the source.
// test/dht/mesh/node-id.test.ts tests the real difficulty. Pages also use the real difficulty,
// unless a test sets `cheapNodeIds` (see ../pages/browser.ts).

import { readFileSync } from 'node:fs'
import type { RegisterHooksOptions } from 'node:module'
import type { Plugin as BundlerPlugin } from 'esbuild'
import type { Plugin } from 'rolldown'

const BITS = 4
const NAME = `node ids of ${BITS} bits`
const FILE = /mesh[\\/]crypto[\\/]node-id\.ts$/

function cheapened(code: string): string {
  const cheap = code.replace(/(DHT_NODE_PROOF_OF_WORK_BITS = )\d+/, `$1${BITS}`)
  if (cheap === code) {
    throw new Error('node-id.ts no longer declares DHT_NODE_PROOF_OF_WORK_BITS')
  }

  return cheap
}

/**
 * The plugin for edge and page bundles. An edge built with it still accepts node ids of the real
 * difficulty.
 */
export const cheapNodeIdsBundled: BundlerPlugin = {
  name: NAME,
  setup({ onLoad }) {
    onLoad({ filter: FILE }, ({ path }) => ({
      loader: 'ts',
      contents: cheapened(readFileSync(path, 'utf8')),
    }))
  },
}

/** The module hooks for clients that run in the test process. */
export const cheapNodeIdsInProcess: RegisterHooksOptions = {
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context)
    return FILE.test(url) ? { ...loaded, source: cheapened(String(loaded.source)) } : loaded
  },
}

/** The plugin for the dashboard's bundle. */
export const cheapNodeIds: Plugin = {
  name: NAME,
  transform: (code, id) => (FILE.test(id) ? cheapened(code) : undefined),
}
