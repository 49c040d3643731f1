// The architecture rules. Each rule takes the parsed files and returns the violations.
// architecture.test.ts tests the rules themselves. ARCHITECTURE.md explains the layers.

import { posix } from 'node:path'
import { type Node, SyntaxKind } from 'typescript/ast'
import * as is from 'typescript/ast/is'
import { CLIENT_STARTUP, featureOf, LAYERS, locate } from '../../../scripts/layout.ts'
import { readJson } from '../../../scripts/repository/repository-files.ts'
import {
  commentsOf,
  functionsOf,
  importsOf,
  isDeclaredAround,
  isValueReference,
  lineOf,
  type Source,
  walk,
} from '../../../scripts/repository/source.ts'
import { BASES } from './feature-bases.ts'

/** A broken rule, as `path:line: problem`. */
export type Violation = string

export type Rule = (sources: readonly Source[]) => readonly Violation[]

export const FUNCTION_LINES_MAX = 70 // fits on a screen

const areaOf = (path: string) => path.split('/')[0] ?? ''
const violation = (path: string, line: number, problem: string): Violation =>
  `${path}:${line}: ${problem}`

interface Reach {
  /** Other areas of the repository that may be imported. */
  readonly areas: readonly string[]
  /** Packages that may be imported; a name ending in ":" allows a whole scheme. */
  readonly packages: readonly string[]
}

/** The last two entries are for the simulated platform in workers/core/testing. */
const RUNTIME_MODULES = ['cloudflare:', 'workerd:', 'node:async_hooks']
const DASHBOARD_PACKAGES = [
  'd3-force',
  'd3-polygon',
  'd3-selection',
  'd3-zoom',
  'hono/jsx',
  'uplot',
]

// What each top-level folder may import. Type-only imports count too, because a reader has to
// follow them as well.
const REACH: Readonly<Record<string, Reach>> = {
  protocol: { areas: [], packages: [] },
  'durable-objects': {
    areas: ['protocol'],
    packages: ['cloudflare:', 'drizzle-orm', 'partyserver'],
  },
  // The Worker uses two IPFS libraries: `multiformats` for content addresses, and `ipns` for signed
  // names.
  workers: {
    areas: ['protocol'],
    packages: [
      ...RUNTIME_MODULES,
      'hono',
      'valibot',
      '@valibot/to-json-schema',
      'jose',
      'multiformats',
      'ipns',
    ],
  },
  // The client uses IPFS libraries for content addresses and file tree formats.
  client: { areas: ['protocol'], packages: ['multiformats', '@ipld/dag-pb', 'ipfs-unixfs'] },
  // The dashboard is bundled with the packages that draw its pages, charts and graph.
  dashboard: { areas: ['client', 'protocol'], packages: DASHBOARD_PACKAGES },
}

// Folders that do cryptography may import noble, for algorithms that platforms lack. They may also
// await, because cryptography is asynchronous in every runtime. Machines request cryptographic
// operations through effects.
const CRYPTO_FOLDER =
  /^protocol\/(?:(?:.+\/)?crypto|core\/(?:admission|identity)|rooms\/delivery)\//

// These features run only in Node.
const NODE_FOLDER = /^client\/(?:features\/node|experimental\/peer)\//
const NODE_PACKAGES = ['node:', 'node-datachannel', 'multicast-dns', '@silentbot1/nat-api']

const REACT_FILE = /^client\/(?:react\.ts$|features\/react\/)/

// Only these files of the Worker may import more than types from the Durable Objects. wrangler
// requires the entry file to export the object classes, and `edge()` passes its options on to them.
const WORKER_ENTRIES = ['workers/index.ts', 'workers/edge.ts']

function isAllowedPackage(specifier: string, packages: readonly string[]): boolean {
  return packages.some((name) =>
    name.endsWith(':')
      ? specifier.startsWith(name)
      : specifier === name || specifier.startsWith(`${name}/`),
  )
}

/** Returns the repository path of a relative specifier, or undefined for a package. */
function targetOf(source: Source, specifier: string): string | undefined {
  return specifier.startsWith('.') ? posix.join(posix.dirname(source.path), specifier) : undefined
}

export const imports: Rule = (sources) =>
  sources.flatMap((source) => {
    const area = areaOf(source.path)
    const reach = REACH[area]
    if (reach === undefined) {
      return []
    }

    return importsOf(source).flatMap(({ specifier, line, isTypeOnly }) => {
      const target = targetOf(source, specifier)
      if (target === undefined) {
        if (isAllowedPackage(specifier, reach.packages)) {
          return []
        }

        if (CRYPTO_FOLDER.test(source.path) && specifier.startsWith('@noble/')) {
          return []
        }

        // The rest of the client and the dashboard get Yjs through this one file.
        if (source.path === 'client/features/documents/yjs.ts' && specifier === 'yjs') {
          return []
        }

        if (
          source.path === 'client/features/documents/peers/awareness.ts' &&
          specifier.startsWith('y-protocols/')
        ) {
          return []
        }

        if (REACT_FILE.test(source.path) && specifier === 'react') {
          return []
        }

        if (NODE_FOLDER.test(source.path) && isAllowedPackage(specifier, NODE_PACKAGES)) {
          return []
        }

        return [violation(source.path, line, `${area}/ may not import the package "${specifier}"`)]
      }

      const targetArea = areaOf(target)
      if (targetArea === area || reach.areas.includes(targetArea)) {
        return []
      }

      // The Worker derives the types of its stubs from the objects' classes.
      const isWorkerToObject = area === 'workers' && targetArea === 'durable-objects'
      if (isWorkerToObject && (isTypeOnly || WORKER_ENTRIES.includes(source.path))) {
        return []
      }

      return [violation(source.path, line, `${area}/ may not import ${target}`)]
    })
  })

/**
 * Other code may import only a feature's public entry point, except that a dependent feature may
 * also import the feature's protocol.
 */
const PUBLIC_ENTRY = 'index.ts'

/** The backend reads a room's log through a vault. It needs no replica. */
const DOCUMENTS_FOR_SERVER = /^(?:vault\/|feeds\/requests\.ts$|yjs\.ts$)/

/**
 * The base may not import any feature. The dashboard may import a feature's protocol, but only from
 * its own folder for that feature. A feature may import the base, its own folders, and the public
 * entry point and protocol of its declared bases.
 */
export const features: Rule = (sources) =>
  sources
    .filter(({ path }) => areaOf(path) in REACH)
    .flatMap((source) =>
      importsOf(source).flatMap(({ specifier, line }) => {
        const problem = featureProblem(source.path, targetOf(source, specifier) ?? '')
        return problem === undefined ? [] : [violation(source.path, line, problem)]
      }),
    )

const DOCUMENT_INTERNALS = 'client/features/documents/internals.ts'

function featureProblem(path: string, target: string): string | undefined {
  const [from, to] = [locate(path), locate(target)]
  if (!LAYERS.includes(to.layer) || to.part === undefined || to.tier === 'base') {
    return undefined
  }

  if (from.layer === 'dashboard' && from.part === to.part && to.layer === 'protocol') {
    return undefined
  }

  // The dashboard's devices run applications, which import the package's entry points.
  // In place of Yjs itself, they import what the documents re-export.
  const isEntry =
    (to.layer === 'client' && to.rest === PUBLIC_ENTRY) || target === DOCUMENT_INTERNALS
  if (/^dashboard\/(?:playground|mesh)\/device\//.test(path) && isEntry) {
    return undefined
  }

  if (from.layer === 'dashboard' || from.tier === 'base') {
    return `the base and the dashboard may not import the feature ${target}`
  }

  if (from.part === to.part) {
    return undefined
  }

  if (from.part !== undefined && !BASES[from.part]?.includes(to.part)) {
    return `${from.part} may not import ${target}: feature-bases.ts does not declare that base`
  }

  // This file has the functions of `waypost/users`. The feature's index.ts is its interface for
  // other features.
  if (from.part === undefined && target === 'client/features/users/api.ts') {
    return undefined
  }

  if (from.part === 'server' && to.part === 'documents' && DOCUMENTS_FOR_SERVER.test(to.rest)) {
    return undefined
  }

  if (from.part === 'peer' && target === DOCUMENT_INTERNALS) {
    return undefined
  }

  if (
    path === 'client/startup/document-mover.ts' &&
    target === 'client/features/documents/list/replacement.ts'
  ) {
    return undefined
  }

  const isPublic =
    to.layer === 'protocol' ? from.part !== undefined : posix.basename(to.rest) === PUBLIC_ENTRY
  return isPublic ? undefined : `only ${to.part}/${PUBLIC_ENTRY} may be imported, not ${target}`
}

/**
 * The only stable files that may import experimental code. Each puts features together, and has no
 * logic that depends on them.
 */
const COMPOSITION_ROOTS = [
  'dashboard/features.ts',
  'durable-objects/features.ts',
  'workers/features.ts',
  'workers/index.ts',
  // The `createClient()` of `waypost/node` switches on peer exchange.
  'client/features/node/index.ts',
]

/** The only files of a layer's core that may import another part of the base in that layer. */
const CORE_ABOVE_ROOMS = ['protocol/core/channels/messages.ts']

/**
 * Every folder of a layer belongs to a tier, and stable code imports nothing experimental. The core
 * depends on the rest of the base only where it has to.
 */
export const tiers: Rule = (sources) =>
  sources
    .filter(({ path }) => PRODUCT.includes(areaOf(path)))
    .flatMap((source) => {
      const { layer, part, tier, folder } = locate(source.path)
      const isInFolder = LAYERS.includes(layer) && part !== undefined
      if (isInFolder && tier !== 'base' && featureOf(source.path) === undefined) {
        return [violation(source.path, 1, `${folder} belongs in features/ or experimental/`)]
      }

      return importsOf(source).flatMap(({ specifier, line }) => {
        const problem = tierProblem(source.path, targetOf(source, specifier) ?? '')
        return problem === undefined ? [] : [violation(source.path, line, problem)]
      })
    })

function tierProblem(path: string, target: string): string | undefined {
  const [from, to] = [locate(path), locate(target)]

  const mayUseExperiments = from.tier === 'experimental' || COMPOSITION_ROOTS.includes(path)
  if (to.tier === 'experimental' && !mayUseExperiments) {
    return `stable code may not import ${target}`
  }

  const isImitation = (file: string) => file.includes('/core/testing/')
  if (isImitation(target) && !isImitation(path) && from.layer !== 'cli') {
    return `only the command may import ${target}, which imitates Cloudflare`
  }

  const leavesCore = from.part === 'core' && to.tier === 'base' && to.part !== 'core'
  if (leavesCore && from.layer === to.layer && !CORE_ABOVE_ROOMS.includes(path)) {
    return `the core may not import ${target}`
  }

  return undefined
}

const isClientBase = (path = '') => areaOf(path) === 'client' && locate(path).tier === 'base'
const CORE_ENTRY = 'client/host/index.ts'

/**
 * The further files that three features import. They create clients, and a server must be able to
 * issue tokens and derive identities without loading one.
 */
const BESIDE_ENTRY: Readonly<Record<string, readonly string[]>> = {
  node: ['client/startup/create-client.ts', 'client/startup/with-rooms.ts'],
  react: ['client/startup/with-rooms.ts'],
  server: [
    'client/startup/hosted.ts',
    'client/core/login/create-token.ts',
    'client/core/identity/derive-identity.ts',
  ],
}

/** A client feature may import only one file from the base, which lists what features may use. */
export const coreEntry: Rule = (sources) =>
  sources
    .filter(({ path }) => areaOf(path) === 'client' && featureOf(path) !== undefined)
    .flatMap((source) =>
      importsOf(source).flatMap(({ specifier, line }) => {
        const target = targetOf(source, specifier) ?? ''
        const isGuarded = isClientBase(target) || target.startsWith(CLIENT_STARTUP)
        const isExempt = BESIDE_ENTRY[featureOf(source.path) ?? '']?.includes(target)
        if (!isGuarded || isExempt || target === CORE_ENTRY) {
          return []
        }

        return [
          violation(source.path, line, `features may import only ${CORE_ENTRY}, not ${target}`),
        ]
      }),
    )

/** The client's base, from its lowest layer upwards. client/core/README.md describes them. */
const CLIENT_LAYERS = [
  'core/api/',
  'core/api.ts',
  'core/base/',
  'core/identity/',
  'core/edge/',
  'core/login/',
  'core/client-parts.ts',
  'core/client-options.ts',
  'core/webrtc/',
  'core/link/',
  'core/extensions.ts',
  'core/streams/',
  'core/channels/',
  'core/doctor/',
  'rooms/',
  'runtime/',
  'host/',
]

/** Features, startup/ and the entry points are above all layers. */
function clientLayerOf(path: string): number {
  const index = CLIENT_LAYERS.findIndex((layer) => path.startsWith(`client/${layer}`))
  return index < 0 ? Infinity : index
}

/** No layer of the client's base imports anything above it, not even a type or dynamically. */
export const clientLayers: Rule = (sources) =>
  sources
    .filter(({ path }) => isClientBase(path))
    .flatMap((source) => {
      const layer = clientLayerOf(source.path)
      if (layer === Infinity) {
        return [violation(source.path, 1, 'is in no layer; add it to CLIENT_LAYERS')]
      }

      return importsOf(source).flatMap(({ specifier, line }) => {
        const target = targetOf(source, specifier) ?? ''
        const isAbove = areaOf(target) === 'client' && clientLayerOf(target) > layer
        return isAbove ? [violation(source.path, line, `imports ${target}, which is above it`)] : []
      })
    })

const DOCUMENTS = 'client/features/documents/'

/** The two ways up from the vault and the feeds. Neither loads anything with the page. */
const BACKGROUND_SYNC = `${DOCUMENTS}list/background-sync.ts`
const DOCUMENT_TYPES = `${DOCUMENTS}api.ts`

/**
 * The content of documents and the feeds both stand on the vault, and do not know each other. So
 * neither the vault nor the feeds load Yjs, not even through another file.
 */
export const vault: Rule = (sources) =>
  sources.flatMap((source) =>
    importsOf(source).flatMap(({ specifier, line, isStatic, isTypeOnly }) => {
      const target = targetOf(source, specifier) ?? ''
      const [from, to] = [documentPartOf(source.path), documentPartOf(target)]

      const isDownwards = from === undefined || to === undefined || to === from || to === 'vault'
      const isLazySync = target === BACKGROUND_SYNC && !isStatic && !isTypeOnly
      const isPublicType = target === DOCUMENT_TYPES && from === 'feeds' && isTypeOnly
      if (isDownwards || isLazySync || isPublicType) {
        return []
      }

      return [violation(source.path, line, `the ${from} may not import ${target}`)]
    }),
  )

function documentPartOf(path: string): string | undefined {
  if (!path.startsWith(DOCUMENTS)) {
    return undefined
  }

  return /^(vault|feeds)\//.exec(path.slice(DOCUMENTS.length))?.[1] ?? 'content'
}

/** The top of client/ holds only the package's entry points. */
export const clientTop: Rule = (sources) =>
  sources
    .filter(({ path }) => /^client\/(?:experimental\/)?[^/]+$/.test(path))
    .filter(({ path }) => !ENTRY_POINTS.includes(path))
    .map(({ path }) => violation(path, 1, 'is no entry point in package.json; move it to a folder'))

/**
 * The base's tests and the shared test helpers must work with all features deleted, so they may not
 * import any.
 */
export const coreTests: Rule = (sources) =>
  sources
    .filter(({ path }) => /^test\/(core|rooms|support)\//.test(path))
    .flatMap((source) =>
      importsOf(source)
        .filter(({ specifier }) => featureOf(targetOf(source, specifier) ?? '') !== undefined)
        .map(({ specifier, line }) =>
          violation(source.path, line, `${specifier} belongs to a feature`),
        ),
    )

/** The contract suite, and the simulator's checker with the applications that it watches. */
const CONTRACT = /^test\/(contract\/|sim\/clients\/contract\.ts$|.*\/client-simulation\.ts$)/
const PRODUCT = [...LAYERS, 'cli', 'dashboard']

/** The sources of the package's entry points. */
const ENTRY_POINTS = [
  ...Object.values<{ default?: string }>(readJson('package.json').exports).flatMap(
    (target) => target.default?.replace(/^\.\/dist\/(.+)\.js$/, '$1.ts') ?? [],
  ),
  // `waypost/server` exports all of this file, but shared helpers may not import that feature.
  'client/core/login/create-token.ts',
]

/** These helpers have to know the product's insides, so the rule does not follow their imports. */
const CONTRACT_HARNESS = [
  // They build an edge from the sources, or a client with every feature.
  'test/support/servers/local-edge.ts',
  'test/support/servers/cloud-edge.ts',
  'test/support/clients/connect.ts',
  // They bundle the product, and imitate its platform.
  'test/sim/clients/team.ts',
  'test/sim/clients/link-scene.ts',
  'test/sim/clients/schedules.ts',
  'test/sim/clients/platform/http.ts',
  'test/sim/clients/platform/network.ts',
  'test/sim/clients/platform/workerd.ts',
]

/** The files whose exports a simulated team offers as `team.sdk`. */
const TEAM_SDK = /^test\/.+\/team-client\.ts$/

function isInternal(target: string | undefined): boolean {
  return target !== undefined && PRODUCT.includes(areaOf(target)) && !ENTRY_POINTS.includes(target)
}

/** Returns the names that a file re-exports from the product's internal modules. */
function internalExportsOf(source: Source): string[] {
  return source.tree.statements.flatMap((node) => {
    if (!is.isExportDeclaration(node) || !node.exportClause || !node.moduleSpecifier) {
      return []
    }

    const specifier = node.moduleSpecifier.getText(source.tree).slice(1, -1)
    return is.isNamedExports(node.exportClause) && isInternal(targetOf(source, specifier))
      ? node.exportClause.elements.map(({ name }) => name.text)
      : []
  })
}

/**
 * The contract suite must survive any redesign, so it and its helpers may use only the package's
 * entry points. That includes types, constants, and the functions of `team.sdk`.
 */
export const contract: Rule = (sources) => {
  const byPath = new Map(sources.map((source) => [source.path, source]))
  const internalNames = sources.filter(({ path }) => TEAM_SDK.test(path)).flatMap(internalExportsOf)
  const found: Violation[] = []

  // The loop also visits the helpers that it adds.
  const reached = new Set(sources.filter(({ path }) => CONTRACT.test(path)))
  for (const source of reached) {
    const reject = (line: number, what: string) =>
      found.push(violation(source.path, line, `the contract suite may not use ${what}`))

    for (const { specifier, line } of importsOf(source)) {
      const target = targetOf(source, specifier) ?? ''
      const helper = PRODUCT.includes(areaOf(target)) ? undefined : byPath.get(target)

      if (isInternal(target)) {
        reject(line, `${target}, which is not an entry point`)
      } else if (helper !== undefined && !CONTRACT_HARNESS.includes(target)) {
        reached.add(helper)
      }
    }

    walk(source.tree, (node) => {
      if (is.isIdentifier(node) && internalNames.includes(node.text)) {
        reject(lineOf(source, node), `${node.text}, which no entry point exports`)
      }
    })
  }

  return found
}

/** The parts of these classes call their owner, and so may import its type. */
const OWNERS_OF_PARTS = [
  'client/features/connections/paths/probes.ts',
  'client/features/node/connector.ts',
  'client/features/users/users.ts',
]

/** Opening a document may load these on demand, and they open other documents in turn. */
const RECURSIVE_OPENERS = [
  'client/features/documents/list/background-sync.ts',
  'client/features/documents/list/inheritance.ts',
]

/**
 * Forbids import cycles, including those through type-only and dynamic imports. The two lists above
 * are the only exceptions.
 */
export const cycles: Rule = (sources) => {
  const known = new Set(sources.map(({ path }) => path))
  const targets = new Map(
    sources.map((source) => {
      const all = importsOf(source).map(({ specifier, isStatic, isTypeOnly }) => {
        const target = targetOf(source, specifier) ?? ''
        const exceptions = isTypeOnly ? OWNERS_OF_PARTS : RECURSIVE_OPENERS
        return !isStatic && exceptions.includes(target) ? undefined : target
      })

      return [
        source.path,
        all.filter((target) => target !== undefined && known.has(target)),
      ] as const
    }),
  )

  const done = new Set<string>()
  const found: Violation[] = []
  const visit = (path: string, above: readonly string[]): void => {
    const start = above.indexOf(path)
    if (start >= 0) {
      const cycle = [...above.slice(start), path].join(' → ')
      found.push(violation(path, 1, `these files import each other: ${cycle}`))
    } else if (!done.has(path)) {
      for (const target of targets.get(path) ?? []) {
        visit(target as string, [...above, path])
      }

      done.add(path)
    }
  }

  for (const { path } of sources) {
    visit(path, [])
  }

  return found
}

const isWithin = (path: string, folder: string) => `${path}/`.startsWith(`${folder}/`)

/** A machine never imports a sibling machine. Only hosts combine machines. */
export const siblings: Rule = (sources) => {
  const machines = new Set(
    sources
      .filter(({ path }) => /^protocol\/.+\/machine\.ts$/.test(path))
      .map(({ path }) => posix.dirname(path)),
  )

  const folderOf = (path: string): string | undefined => {
    let folder = posix.dirname(path)
    while (folder !== '.' && !machines.has(folder)) {
      folder = posix.dirname(folder)
    }

    return folder === '.' ? undefined : folder
  }

  return sources.flatMap((source) => {
    const own = folderOf(source.path)
    if (own === undefined) {
      return []
    }

    return importsOf(source).flatMap(({ specifier, line }) => {
      const target = targetOf(source, specifier)

      // A machine's limits are defined in its folder, but any module may import them. So is
      // the name of a payer, which the interface of every service that writes has to mention.
      const other =
        target === undefined || /\b(limits|allowance\/payer)\.ts$/.test(target)
          ? undefined
          : folderOf(target)
      if (other === undefined || isWithin(own, other) || isWithin(other, own)) {
        return []
      }

      return [violation(source.path, line, `the machine ${own} imports its sibling ${other}`)]
    })
  })
}

// Machines may receive the time, random numbers and network data only as inputs.
const FORBIDDEN_GLOBALS = new Set([
  'Date',
  'setTimeout',
  'setInterval',
  'setImmediate',
  'queueMicrotask',
  'fetch',
  'WebSocket',
  'crypto',
  'performance',
  'process',
  'console',
  'globalThis',
])

function forbiddenIn(
  node: Node,
  ancestors: readonly Node[],
  mayAwait: boolean,
): string | undefined {
  if (
    is.isIdentifier(node) &&
    FORBIDDEN_GLOBALS.has(node.text) &&
    isValueReference(node, ancestors.at(-1)) &&
    !isDeclaredAround(node.text, ancestors) &&
    !isDateValue(node.text, ancestors.at(-1))
  ) {
    return node.text
  }

  if (
    is.isPropertyAccessExpression(node) &&
    is.isIdentifier(node.expression) &&
    node.expression.text === 'Math' &&
    'text' in node.name &&
    node.name.text === 'random'
  ) {
    return 'Math.random'
  }

  if (mayAwait) {
    return undefined
  }

  if (node.kind === SyntaxKind.AwaitExpression || node.kind === SyntaxKind.AwaitKeyword) {
    return 'await'
  }

  return node.kind === SyntaxKind.AsyncKeyword ? 'async' : undefined
}

/** `new Date(ms)` and `instanceof Date` do not read the clock. */
function isDateValue(name: string, parent: Node | undefined): boolean {
  if (name !== 'Date' || parent === undefined) {
    return false
  }

  if (is.isNewExpression(parent)) {
    return (parent.arguments?.length ?? 0) > 0
  }

  return is.isBinaryExpression(parent) && parent.operatorToken.kind === SyntaxKind.InstanceOfKeyword
}

/**
 * These files hold the helpers that the client and the edge share, so they may use timers and
 * `await`.
 */
const HOST_HELPERS = ['protocol/core/base/promises.ts', 'protocol/core/base/read-stream.ts']

export const purity: Rule = (sources) =>
  sources
    .filter(({ path }) => areaOf(path) === 'protocol' && !HOST_HELPERS.includes(path))
    .flatMap((source) => {
      const found: Violation[] = []
      walk(source.tree, (node, ancestors) => {
        const name = forbiddenIn(node, ancestors, CRYPTO_FOLDER.test(source.path))
        if (name === undefined) {
          return
        }

        found.push(violation(source.path, lineOf(source, node), `protocol/ may not use ${name}`))
      })

      return found
    })

export const functionLength: Rule = (sources) =>
  sources.flatMap((source) =>
    functionsOf(source)
      // A `describe()` callback only groups tests, so each test inside it is measured separately.
      .filter(({ lines, callee }) => lines > FUNCTION_LINES_MAX && callee !== 'describe')
      .map(({ name, line, lines }) =>
        violation(
          source.path,
          line,
          `${name} has ${lines} lines of code, more than ${FUNCTION_LINES_MAX}`,
        ),
      ),
  )

/** Every file begins with a comment that says what it contains. */
export const header: Rule = (sources) =>
  sources.flatMap(({ path, text }) => {
    const body = text.replace(/^#!.*\n/, '')
    const comment = /^(\/\/[^\n]*\n)+|^\/\*[\s\S]*?\*\//.exec(body)?.[0] ?? ''
    const words = comment.match(/\p{L}{2,}/gu)?.length ?? 0

    return words >= 4
      ? []
      : [violation(path, 1, 'does not begin with a comment saying what it holds')]
  })

const SUPPRESSIONS = /^\W*(?:@ts-(?:ignore|nocheck|expect-error)|biome-ignore-all)/m

/** This file consists of mistakes, and expects the compiler to report each of them. */
const TYPE_TEST = 'test/core/routes/route-types.edge.ts'

/** Forbids casts to `any` and comments that suppress compiler errors. */
export const suppressions: Rule = (sources) =>
  sources.flatMap((source) => {
    const found: Violation[] = []
    walk(source.tree, (node) => {
      const asserted = is.isAsExpression(node) || is.isTypeAssertion(node) ? node.type : undefined
      if (asserted?.kind !== SyntaxKind.AnyKeyword) {
        return
      }

      found.push(violation(source.path, lineOf(source, node), 'asserts "any"'))
    })

    for (const { text, line } of commentsOf(source)) {
      const silenced = SUPPRESSIONS.exec(text)?.[0]
      if (silenced !== undefined && source.path !== TYPE_TEST) {
        found.push(violation(source.path, line, `uses ${silenced}`))
      }
    }

    return found
  })

/** Modules export by name, so that readers see all exports in the module itself. */
export const explicitExports: Rule = (sources) =>
  sources.flatMap((source) =>
    source.tree.statements
      .filter((node) => is.isExportDeclaration(node) && node.exportClause === undefined)
      // An application's Worker is meant to export the edge's classes this way, so that it gets
      // those of later versions too.
      .filter((node) => !node.getText(source.tree).includes("from 'waypost/edge/"))
      .map((node) => violation(source.path, lineOf(source, node), 'exports with a wildcard')),
  )

export const RULES: Readonly<Record<string, Rule>> = {
  imports,
  features,
  tiers,
  'core-entry': coreEntry,
  'client-layers': clientLayers,
  'client-top': clientTop,
  vault,
  'core-tests': coreTests,
  contract,
  cycles,
  siblings,
  purity,
  'function-length': functionLength,
  header,
  suppressions,
  'explicit-exports': explicitExports,
}
