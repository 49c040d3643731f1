// Checks the repository against the architecture rules, after testing the rules themselves. Each
// rule must reject its bad examples and accept its good ones, so that it cannot silently stop
// working.

import { describe, expect, it } from 'vitest'
import { read, trackedFiles } from '../../../scripts/repository/repository-files.ts'
import { parse } from '../../../scripts/repository/source.ts'
import { RULES, type Violation } from './rules.ts'

type Files = Readonly<Record<string, string>>

interface Case {
  readonly rule: string
  readonly what: string
  readonly files: Files
}

const lines = (count: number) => 'let x = 1\n'.repeat(count)

const CAUGHT: readonly Case[] = [
  {
    rule: 'tiers',
    what: 'a stable feature importing an experimental one',
    files: { 'client/mail/a.ts': `import '../experimental/private/index.ts'` },
  },
  {
    rule: 'tiers',
    what: 'a stable entry point importing an experimental one',
    files: { 'client/react.ts': `import './experimental/network.ts'` },
  },
  {
    rule: 'tiers',
    what: 'the command importing experimental code',
    files: { 'cli/a.ts': `import './experimental/peer/index.ts'` },
  },
  {
    rule: 'tiers',
    what: 'a feature that is in no tier',
    files: { 'client/polls/a.ts': `let a` },
  },
  {
    rule: 'tiers',
    what: 'the core importing rooms',
    files: { 'protocol/core/a.ts': `import '../rooms/a.ts'` },
  },
  {
    rule: 'tiers',
    what: 'the Worker importing the imitation of Cloudflare',
    files: { 'workers/routing/a.ts': `import '../core/testing/a.ts'` },
  },
  {
    rule: 'features',
    what: 'rooms importing a feature',
    files: { 'client/rooms/a.ts': `import '../features/users/index.ts'` },
  },
  {
    rule: 'features',
    what: 'the rate limits importing a feature',
    files: { 'workers/rate-limit/a.ts': `import '../mail/index.ts'` },
  },
  {
    rule: 'core-entry',
    what: 'a feature importing a file of rooms',
    files: { 'client/features/media/a.ts': `import '../../rooms/a.ts'` },
  },
  {
    rule: 'core-tests',
    what: 'a test of rooms using a feature',
    files: { 'test/rooms/a.ts': `import '../features/users/a.ts'` },
  },
  {
    rule: 'core-entry',
    what: 'a feature importing an inner file of the core',
    files: { 'client/mail/a.ts': `import type { A } from '../core/link/links.ts'` },
  },
  {
    rule: 'client-layers',
    what: 'a layer importing a higher one',
    files: { 'client/core/link/a.ts': `await import('../../rooms/a.ts')` },
  },
  {
    rule: 'client-layers',
    what: 'a folder that is in no layer',
    files: { 'client/core/misc/a.ts': `let a` },
  },
  {
    rule: 'client-layers',
    what: 'rooms importing a type of the running client',
    files: { 'client/rooms/a.ts': `import type { A } from '../runtime/client.ts'` },
  },
  {
    rule: 'client-layers',
    what: 'the core importing an entry point',
    files: { 'client/core/base/a.ts': `import '../../index.ts'` },
  },
  {
    rule: 'client-layers',
    what: 'the host importing the startup',
    files: { 'client/host/a.ts': `await import('../startup/login.ts')` },
  },
  {
    rule: 'core-entry',
    what: 'a feature importing the startup',
    files: { 'client/mail/a.ts': `import '../startup/hosted.ts'` },
  },
  {
    rule: 'client-top',
    what: 'a helper at the top of the client',
    files: { 'client/helpers.ts': `let a` },
  },
  {
    rule: 'vault',
    what: 'the vault importing Yjs',
    files: { 'client/features/documents/vault/a.ts': `import '../yjs.ts'` },
  },
  {
    rule: 'vault',
    what: 'a feed importing a file that may load Yjs',
    files: { 'client/features/documents/feeds/a.ts': `import '../handles.ts'` },
  },
  {
    rule: 'vault',
    what: 'the vault loading the background sync at once',
    files: { 'client/features/documents/vault/a.ts': `import '../list/background-sync.ts'` },
  },
  {
    rule: 'vault',
    what: 'the content importing a feed',
    files: { 'client/features/documents/a.ts': `import './feeds/outbox.ts'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing the client',
    files: { 'protocol/a.ts': `import { b } from '../client/b.ts'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing a type from a host',
    files: { 'protocol/a.ts': `import type { E } from '../workers/env.ts'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing a package',
    files: { 'protocol/a.ts': `import 'hono'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing Node',
    files: { 'protocol/a.ts': `import 'node:crypto'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing the client dynamically',
    files: { 'protocol/a.ts': `const a = () => import('../client/b.ts')` },
  },
  {
    rule: 'imports',
    what: 'protocol importing a type inline',
    files: { 'protocol/a.ts': `type A = import('../client/b.ts').B` },
  },
  {
    rule: 'imports',
    what: 'protocol re-exporting from the Worker',
    files: { 'protocol/a.ts': `export { b } from '../workers/b.ts'` },
  },
  {
    rule: 'imports',
    what: 'an object using hono',
    files: { 'durable-objects/a.ts': `import { Hono } from 'hono'` },
  },
  {
    rule: 'imports',
    what: 'an object importing the Worker',
    files: { 'durable-objects/a.ts': `import '../workers/env.ts'` },
  },
  {
    rule: 'imports',
    what: 'a route naming an object class',
    files: { 'workers/rooms.ts': `import '../durable-objects/a.ts'` },
  },
  {
    rule: 'imports',
    what: 'the Worker importing the client',
    files: { 'workers/index.ts': `import '../client/index.ts'` },
  },
  {
    rule: 'imports',
    what: 'the client importing the Worker',
    files: { 'client/deep/a.ts': `import '../../workers/core/env.ts'` },
  },
  {
    rule: 'imports',
    what: 'the client importing a package',
    files: { 'client/a.ts': `import Socket from 'partysocket'` },
  },
  {
    rule: 'imports',
    what: 'the client importing a package that only the dashboard may use',
    files: { 'client/a.ts': `import { zoom } from 'd3-zoom'` },
  },
  {
    rule: 'imports',
    what: 'a package whose name only starts like an allowed one',
    files: { 'workers/a.ts': `import 'honolulu'` },
  },
  {
    rule: 'imports',
    what: 'noble outside a crypto folder',
    files: { 'protocol/core/a.ts': `import '@noble/hashes'` },
  },
  {
    rule: 'features',
    what: 'a base that is not declared',
    files: { 'client/mail/a.ts': `import '../dht/index.ts'` },
  },
  {
    rule: 'features',
    what: 'the dashboard importing a feature',
    files: { 'dashboard/admin/a.ts': `import '../../protocol/network/a.ts'` },
  },
  {
    rule: 'features',
    what: 'the core importing a feature',
    files: { 'client/core/a.ts': `import '../mail/index.ts'` },
  },
  {
    rule: 'features',
    what: 'the core importing the protocol of a feature',
    files: { 'client/core/deep/a.ts': `import type { A } from '../../../protocol/mail/a.ts'` },
  },
  {
    rule: 'features',
    what: 'a feature importing more than the public entry of another',
    files: { 'client/features/compute/a.ts': `import '../../dht/queries.ts'` },
  },
  {
    rule: 'features',
    what: 'a feature importing the protocol of one that it is not built on',
    files: { 'client/mail/a.ts': `import '../../protocol/dht/a.ts'` },
  },
  {
    rule: 'features',
    what: 'the protocol of a feature importing that of one that it is not built on',
    files: { 'protocol/mail/a.ts': `import '../dht/a.ts'` },
  },
  {
    rule: 'features',
    what: 'two features built on each other',
    files: {
      'client/dht/a.ts': `import '../features/compute/index.ts'`,
      'client/features/compute/a.ts': `import '../../dht/index.ts'`,
    },
  },
  {
    rule: 'features',
    what: 'createClient() importing the inside of a feature',
    files: { 'client/startup/create-client.ts': `import '../mail/mail.ts'` },
  },
  {
    rule: 'core-tests',
    what: 'a test of the core using a feature',
    files: {
      'test/core/deep/a.ts': `import '../../../client/mail/index.ts'`,
      'client/mail/index.ts': '',
    },
  },
  {
    rule: 'core-tests',
    what: 'a shared test helper importing the tests of a feature',
    files: { 'test/support/a.ts': `import '../mail/b.ts'`, 'protocol/mail/a.ts': '' },
  },
  {
    rule: 'contract',
    what: 'a contract test importing a constant of the protocol',
    files: { 'test/contract/a.test.ts': `import { A } from '../../protocol/core/limits.ts'` },
  },
  {
    rule: 'contract',
    what: 'a contract test reaching into the client through two helpers',
    files: {
      'test/contract/a.test.ts': `import '../support/a.ts'`,
      'test/support/a.ts': `import './b.ts'`,
      'test/support/b.ts': `import type { A } from '../../client/mail/index.ts'`,
    },
  },
  {
    rule: 'contract',
    what: 'a contract test calling an internal function in the simulator',
    files: {
      'test/contract/a.test.ts': `team.sdk.getClient(waypost)`,
      'test/sim/clients/entries/team-client.ts': `export { getClient } from '../../../../client/runtime/client.ts'`,
    },
  },
  {
    rule: 'cycles',
    what: 'a cycle that includes a type import and a dynamic import',
    files: {
      'client/a.ts': `import './b.ts'`,
      'client/b.ts': `import type { C } from './deep/c.ts'`,
      'client/deep/c.ts': `const a = () => import('../a.ts')`,
    },
  },
  {
    rule: 'cycles',
    what: 'a cycle through a type inside a feature',
    files: {
      'client/mail/a.ts': `import './b.ts'`,
      'client/mail/b.ts': `import type { A } from './a.ts'`,
    },
  },
  {
    rule: 'siblings',
    what: 'a machine importing its sibling',
    files: { 'protocol/a/machine.ts': `import '../b/wire.ts'`, 'protocol/b/machine.ts': '' },
  },
  ...[
    'const a = Date.now()',
    'const a = new Date()',
    'const a = Math.random()',
    'setTimeout(() => {}, 1)',
    'setInterval(() => {}, 1)',
    'setImmediate(() => {})',
    'queueMicrotask(() => {})',
    `fetch('/')`,
    'const ports = { fetch }',
    `const a = new WebSocket('/')`,
    'crypto.getRandomValues(a)',
    'const a = performance.now()',
    'const a = process.env',
    'console.log(1)',
    'const a = globalThis.Date',
    'async function f() {}',
    'const f = async () => {}',
    'class A { async f() {} }',
    'const a = await b',
    'for await (const a of b) {}',
    'const sign = (crypto: Suite) => crypto.sign(); crypto.sign()',
    'function f() { { const process = 1 } return process }',
  ].map((code) => ({ rule: 'purity', what: code, files: { 'protocol/a.ts': code } })),
  {
    rule: 'purity',
    what: 'a clock inside crypto/',
    files: { 'protocol/crypto/a.ts': 'Date.now()' },
  },
  {
    rule: 'function-length',
    what: 'a long function',
    files: { 'client/a.ts': `function f() {\n${lines(70)}}` },
  },
  {
    rule: 'function-length',
    what: 'a long arrow function',
    files: { 'client/a.ts': `const f = () => {\n${lines(70)}}` },
  },
  {
    rule: 'function-length',
    what: 'a long method',
    files: { 'client/a.ts': `class A {\nf() {\n${lines(70)}}}` },
  },
  {
    rule: 'function-length',
    what: 'a long test',
    files: { 'test/a.test.ts': `it('a', () => {\n${lines(70)}})` },
  },
  {
    rule: 'header',
    what: 'a file that begins with code',
    files: { 'client/a.ts': 'const a = 1\n// too late to say what this is' },
  },
  {
    rule: 'header',
    what: 'a header that says nothing',
    files: { 'client/a.ts': '// utils\nconst a = 1' },
  },
  { rule: 'suppressions', what: 'as any', files: { 'client/a.ts': 'const a = b as any' } },
  { rule: 'suppressions', what: '<any>', files: { 'client/a.ts': 'const a = <any>b' } },
  {
    rule: 'suppressions',
    what: '@ts-ignore',
    files: { 'client/a.ts': '// @ts-ignore\nconst a = b' },
  },
  {
    rule: 'suppressions',
    what: '@ts-expect-error',
    files: { 'client/a.ts': '/* @ts-expect-error */\nconst a = b' },
  },
  {
    rule: 'explicit-exports',
    what: 'export *',
    files: { 'client/a.ts': `export * from './b.ts'` },
  },
]

const PASSED: readonly Case[] = [
  {
    rule: 'tiers',
    what: 'an experimental feature importing a stable one',
    files: {
      'client/experimental/peer/a.ts': `import '../../features/documents/index.ts'`,
    },
  },
  {
    rule: 'tiers',
    what: 'the list of features importing an experimental one',
    files: { 'workers/features.ts': `export { a } from './experimental/private/index.ts'` },
  },
  {
    rule: 'tiers',
    what: 'rooms importing the core',
    files: { 'workers/rooms/a.ts': `import '../core/a.ts'` },
  },
  {
    rule: 'features',
    what: 'a feature importing the protocol of rooms',
    files: { 'workers/features/compat/peerjs/a.ts': `import '../../../../protocol/rooms/a.ts'` },
  },
  {
    rule: 'function-length',
    what: 'blank lines and comments beyond the limit',
    files: { 'client/a.ts': `function f() {\n\n// a\n/*\n * b\n */\n${lines(68)}}` },
  },
  {
    rule: 'core-entry',
    what: 'a feature importing the entry point',
    files: { 'client/dht/mesh/a.ts': `import '../../host/index.ts'` },
  },
  {
    rule: 'client-layers',
    what: 'a layer importing a lower one',
    files: { 'client/rooms/a.ts': `import '../core/link/a.ts'` },
  },
  {
    rule: 'client-top',
    what: 'an entry point',
    files: { 'client/mail.ts': `let a` },
  },
  {
    rule: 'vault',
    what: 'a feed importing the vault',
    files: { 'client/features/documents/feeds/a.ts': `import '../vault/vault.ts'` },
  },
  {
    rule: 'imports',
    what: 'protocol importing itself',
    files: { 'protocol/room/a.ts': `import '../wire/b.ts'` },
  },
  {
    rule: 'imports',
    what: 'an object importing the protocol',
    files: { 'durable-objects/a.ts': `import '../protocol/b.ts'` },
  },
  {
    rule: 'imports',
    what: 'the runtime',
    files: { 'durable-objects/a.ts': `import { DurableObject } from 'cloudflare:workers'` },
  },
  {
    rule: 'imports',
    what: "a route importing an object's type",
    files: { 'workers/rooms.ts': `import type { A } from '../durable-objects/a.ts'` },
  },
  {
    rule: 'imports',
    what: 'the entry naming an object class',
    files: { 'workers/index.ts': `export { A } from '../durable-objects/a.ts'` },
  },
  {
    rule: 'imports',
    what: 'the dashboard importing a chart library',
    files: { 'dashboard/network/a.ts': `import { zoom } from 'd3-zoom'` },
  },
  { rule: 'imports', what: 'a part of hono', files: { 'workers/a.ts': `import 'hono/cors'` } },
  {
    rule: 'imports',
    what: 'an import inside a string',
    files: { 'protocol/a.ts': `const a = "import 'hono'"` },
  },
  {
    rule: 'features',
    what: 'a feature importing the public entry of its base, and its protocol',
    files: {
      'client/features/compute/a.ts': `import '../../dht/index.ts'; import '../../../protocol/dht/a.ts'`,
    },
  },
  {
    rule: 'features',
    what: 'the entry of the edge exporting the objects of a feature',
    files: { 'workers/index.ts': `export { A } from '../durable-objects/dht/index.ts'` },
  },
  {
    rule: 'features',
    what: 'a chunk that names a feature',
    files: { 'client/startup/reports.ts': `export { a } from '../mail/index.ts'` },
  },
  {
    rule: 'core-tests',
    what: 'a test of a feature using those of the core',
    files: { 'test/mail/a.ts': `import '../core/b.ts'`, 'client/mail/index.ts': '' },
  },
  {
    rule: 'contract',
    what: 'a contract test importing entry points, and the helper that starts an edge',
    files: {
      'test/contract/a.test.ts': `import '../../client/mail.ts'; import '../support/local-edge.ts'`,
      'test/support/servers/local-edge.ts': `import '../../protocol/core/testing/controls.ts'`,
      'client/mail.ts': `import './mail/index.ts'`,
    },
  },
  {
    rule: 'cycles',
    what: 'two files that import the same third',
    files: {
      'client/a.ts': `import './b.ts'; import './c.ts'`,
      'client/b.ts': `import './c.ts'`,
      'client/c.ts': '',
    },
  },
  {
    rule: 'siblings',
    what: 'a machine importing from a folder that has no machine',
    files: { 'protocol/a/machine.ts': `import '../b/wire.ts'`, 'protocol/b/frames.ts': '' },
  },
  ...[
    '// Date.now() is an input here',
    'const a = "fetch"',
    'const a = room.fetch',
    'const a = { process: 1, console: 2 }',
    'interface Ports { crypto: Suite; fetch(): void }',
    'class A { process() {} }',
    'const a = Math.floor(1)',
    'type A = Date',
    'const a = new Date(0)',
    'const a = b instanceof Date',
    'const sign = (crypto: Suite) => crypto.sign()',
    'class A { constructor({ performance }: Ports) { performance.now() } }',
    'function f() { const process = 1; return process }',
  ].map((code) => ({ rule: 'purity', what: code, files: { 'protocol/a.ts': code } })),
  {
    rule: 'purity',
    what: 'await in a crypto folder',
    files: { 'protocol/crypto/a.ts': 'export const f = async () => await g()' },
  },
  { rule: 'purity', what: 'a host reading the clock', files: { 'client/a.ts': 'Date.now()' } },
  {
    rule: 'function-length',
    what: 'a long describe block',
    files: { 'test/a.test.ts': `describe('a', () => {\n${lines(99)}})` },
  },
  {
    rule: 'header',
    what: 'a header after a shebang',
    files: { 'scripts/a.ts': '#!/usr/bin/env node\n// Says what this file holds.\n' },
  },
  {
    rule: 'header',
    what: 'a block comment',
    files: { 'scripts/a.ts': '/**\n * Says what this file holds.\n */\nlet a' },
  },
  {
    rule: 'suppressions',
    what: 'as unknown',
    files: { 'client/a.ts': `const a = b as unknown // not @ts-anything` },
  },
  {
    rule: 'explicit-exports',
    what: 'export by name',
    files: { 'client/a.ts': `export { a } from './b.ts'` },
  },
]

const brokenBy = (rule: string, files: Files): readonly Violation[] =>
  RULES[rule]?.(parse(files)) ?? []

describe('architecture rules', () => {
  it.each(CAUGHT)('the rule $rule catches $what', ({ rule, files }) => {
    expect(brokenBy(rule, files)).not.toEqual([])
  })

  it.each(PASSED)('the rule $rule allows $what', ({ rule, files }) => {
    expect(brokenBy(rule, files)).toEqual([])
  })

  it('has a rejected and an accepted example for every rule', () => {
    const covered = (cases: readonly Case[]) => new Set(cases.map(({ rule }) => rule))
    expect([...covered(CAUGHT)].sort()).toEqual(Object.keys(RULES).sort())
    expect([...covered(PASSED)].sort()).toEqual(Object.keys(RULES).sort())
  })
})

describe('the repository', () => {
  const paths = trackedFiles().filter((path) => /\.tsx?$/.test(path))
  const sources = parse(Object.fromEntries(paths.map((path) => [path, read(path)])))

  it.each(Object.keys(RULES))('follows the rule %s', (rule) => {
    expect(RULES[rule]?.(sources)).toEqual([])
  })
})
