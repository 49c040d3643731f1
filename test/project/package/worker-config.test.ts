// Tests that `waypost/vite` adds the edge to an application's configuration, and replaces nothing.

import type { WorkerConfig } from '@cloudflare/vite-plugin'
import { expect, it } from 'vitest'
import { addEdge } from '../../../cli/worker/add-edge.ts'

const SQLITE = { type: 'durable-object', storage: 'sqlite' }
const ROOMS = { name: 'ROOMS', class_name: 'SignalingRoom' }
const COUNTERS = { name: 'COUNTERS', class_name: 'Counter' }
const FIRST_MIGRATION = { tag: 'v1', new_classes: ['Counter'] }
const EDGE_MIGRATION = { tag: 'waypost-1', new_sqlite_classes: ['SignalingRoom'] }

const EDGE = {
  compatibility_date: '2026-10-23',
  compatibility_flags: ['global_fetch_strictly_public'],
  durable_objects: { bindings: [ROOMS] },
  exports: { SignalingRoom: SQLITE },
  observability: { enabled: true },
  vars: { NETWORKS: '' },
}

function withEdge(own: object) {
  const app = {
    main: 'worker.ts',
    compatibility_flags: [],
    durable_objects: { bindings: [COUNTERS] },
    migrations: [],
    vars: {},
    ...own,
  }

  return { ...app, ...addEdge(app as unknown as WorkerConfig, '/edge', EDGE) }
}

it("keeps the application's classes, settings and date", () => {
  const own = {
    compatibility_date: '2026-12-01',
    exports: { Counter: SQLITE },
    observability: { enabled: false },
    vars: { NETWORKS: 'a', OWN: 'b' },
  }

  expect(withEdge(own)).toMatchObject({
    ...own,
    durable_objects: { bindings: [COUNTERS, ROOMS] },
    exports: { Counter: SQLITE, SignalingRoom: SQLITE },
  })
})

it('never changes migrations, or adds `exports` beside them', () => {
  const migrations = [FIRST_MIGRATION, EDGE_MIGRATION, { tag: 'v2', new_classes: ['Later'] }]
  expect(withEdge({ migrations })).toMatchObject({ migrations, exports: undefined })
})

it.each([
  { exports: { SignalingRoom: { type: 'durable-object', state: 'deleted' } } },
  { migrations: [EDGE_MIGRATION, { tag: 'v2', deleted_classes: ['SignalingRoom'] }] },
])('does not bind a class that %j deletes', (own) => {
  expect(withEdge(own).durable_objects.bindings).toEqual([COUNTERS])
})

it.each([
  [{ main: undefined }, 'Set "main"'],
  [{ compatibility_date: '2025-01-01' }, 'Set "compatibility_date" to "2026-10-23"'],
  [{ migrations: [FIRST_MIGRATION] }, JSON.stringify(EDGE_MIGRATION)],
  [{ kv_namespaces: [{ binding: 'ROOMS' }] }, 'binding name ROOMS'],
  [{ durable_objects: { bindings: [{ ...COUNTERS, name: 'ROOMS' }] } }, 'binding name ROOMS'],
  [{ durable_objects: { bindings: [{ ...ROOMS, name: 'OWN' }] } }, 'class name SignalingRoom'],
])('says what to change in %j', (own, advice) => {
  expect(() => withEdge(own)).toThrow(advice)
})

it.each([
  { own: undefined, merged: false },
  { own: true, merged: true },
  { own: ['/api/*'], merged: ['/api/*', '/edge', '/edge/*'] },
  { own: ['/*', '!/assets/*'], merged: ['/*', '!/assets/*'] },
])('turns a run_worker_first of $own into $merged', ({ own, merged }) => {
  expect(withEdge({ assets: { run_worker_first: own } }).assets?.run_worker_first).toEqual(merged)
})

it('binds the assets under another name if ASSETS is taken', () => {
  expect(withEdge({ r2_buckets: [{ binding: 'ASSETS' }] })).toMatchObject({
    assets: { binding: 'WAYPOST_ASSETS' },
    vars: { ASSETS_BINDING: 'WAYPOST_ASSETS' },
  })
})

it.each([
  [{ routes: [{ pattern: 'app.example', custom_domain: true }] }, EDGE.compatibility_flags],
  [{ route: 'app.example/*' }, []],
  [{ compatibility_flags: ['global_fetch_private_origin'] }, ['global_fetch_private_origin']],
])('lets a Worker with %j reach its origin server, if it can have one', (own, flags) => {
  expect(withEdge(own).compatibility_flags).toEqual(flags)
})

it('prints the missing migration as TOML for a wrangler.toml', () => {
  expect(() => withEdge({ configPath: 'wrangler.toml', migrations: [{ tag: 'v1' }] })).toThrow(
    '[[migrations]]\ntag = "waypost-1"\nnew_sqlite_classes = ["SignalingRoom"]',
  )
})
