// Loads the product into the simulation without changing its source. esbuild bundles the client,
// the Worker's routes and the Durable Objects into one function, whose parameters replace the
// globals of the platform (platform.ts).
//
// All simulated pages share one copy of the code, because the JIT compiler makes one copy several
// times faster than many. In reality each page has its own module-level variables. The bundler
// therefore adds code to each module that resets, saves and restores those variables, and realm.ts
// swaps them whenever a different page runs.

import { readFileSync } from 'node:fs'
import { relative } from 'node:path'
import { compileFunction } from 'node:vm'
import { build, type OutputFile, type Plugin } from 'esbuild'
import { root, withForwardSlashes } from '../../../../scripts/paths.ts'
import type { KeySizes } from '../../cheap-suite.ts'
import { ModuleVariables } from './realm.ts'
import { registerSourceMap } from './stack-traces.ts'

/**
 * Matches a top-level `let`, or a top-level `const` that holds a mutable collection or a lazy
 * loader. The declaration must fit on one line.
 */
const VARIABLE = /^let (\w+)(?::.*?)?(?: = (.*))?$/gm
const COLLECTION =
  /^const (\w+(?::.*?)? = (?:\[\]|lazy\(.*\)|new (?!Text|Uint8|RegExp|Weak)\w+(?:<.*>)?\(\w*\)))$/gm
/** Matches the code that esbuild emits for `import()` in a bundle without code splitting. */
const LAZY_IMPORT = /Promise\.resolve\(\)\.then\(\(\) => (\(init_\w+\(\), )?(\w+_exports\d*)/g
/**
 * Matches the declaration of a private field. Each one gets a getter of the same name, because
 * reading them through the inspector (support/released.ts) took a fifth of a schedule's time.
 */
const PRIVATE_FIELD = /^ +(#\w+)(?= =|;)/gm

/**
 * These modules are replaced entirely: the Workers runtime, and the real cryptography, which would
 * dominate the running time.
 */
const REPLACED: readonly (readonly [RegExp, string])[] = [
  [
    /^cloudflare:workers$/,
    'export const env = {}, waitUntil = () => {}; export class DurableObject { constructor(ctx, env) { this.ctx = ctx; this.env = env } }',
  ],
  [
    /\/webcrypto\.ts$/,
    `export const nativeHash = () => toyCrypto.hash,
       nativeSignatures = () => toyCrypto.signatures, nativeMlDsa = undefined,
       hmacImport = () => undefined, cachedHmacKeys = hmacImport`,
  ],
  [/\/suite-selector\.ts$/, 'export const chooseSuite = async () => toyCrypto'],
  [/\/platform-suite\.ts$/, 'export const platformSuite = async () => toyCrypto'],
]

/**
 * Real post-quantum keys and signatures are kilobytes long. The simulation uses shorter ones,
 * because copying the real sizes would take a tenth of its running time.
 */
export const KEY_SIZES: KeySizes = {
  kemPublicKey: 32,
  kemCiphertext: 32,
  signaturePublicKey: 66, // The two forms of a pass request must differ in length.
  signature: 64,
}

/**
 * The solver of proofs of work has its own SHA-256, whose results the simulated hash would reject.
 * So any proof counts as valid, and a node id of the DHT needs no work.
 */
function withoutProofsOfWork(source: string): string {
  return source
    .replace('leadingZeros(digest) < challenge.bits', 'false')
    .replace(/(?<=const DHT_NODE_PROOF_OF_WORK_BITS = )\d+/, '0')
}

function sourceOf(path: string, sizes: KeySizes): string {
  const source = withoutProofsOfWork(readFileSync(path, 'utf8'))
  if (!withForwardSlashes(path).endsWith('/crypto/suite.ts')) {
    return source
  }

  return `${source}\nObject.assign(SIZES, ${JSON.stringify(sizes)})`
}

function withSwappableState(path: string, sizes: KeySizes): string {
  const source = sourceOf(path, sizes).replace(COLLECTION, 'let $1')
  const variables = [...source.matchAll(VARIABLE)]

  // The entry point installs the override of limits once, for all pages and for the edge.
  const isSharedByAll = path.endsWith('fixed-limits.ts')
  if (variables.length === 0 || isSharedByAll) {
    return source
  }

  const each = (statement: (name: string, initial: string) => string) =>
    variables.map(([, name = '', initial = 'undefined']) => statement(name, initial)).join('\n')
  return `${source}
    moduleVariables.register({
      isOfEdge: ${/^(workers|durable-objects)/.test(relative(root, path))},
      reset() { ${each((name, initial) => `${name} = ${initial}\n;`)} },
      save() { return { ${each((name) => `${name},`)} } },
      restore(saved) { ${each((name) => `${name} = saved.${name};`)} },
    })`
}

/**
 * The global `WebSocket` is the pages' class, so partyserver is given the edge's. It only logs the
 * errors of a room's handlers, but here they must fail the test.
 */
const PARTYSERVER_PRELUDE =
  'const WebSocket = EdgeWebSocket, console = { error(_, cause) { throw cause } };'

const simulated = (sizes: KeySizes): Plugin => ({
  name: 'simulated',
  setup({ onResolve, onLoad }) {
    for (const [at, [filter]] of REPLACED.entries()) {
      onResolve({ filter }, () => ({ path: `${at}`, namespace: 'replaced' }))
    }

    onLoad({ filter: /./, namespace: 'replaced' }, ({ path }) => ({
      contents: REPLACED[Number(path)]?.[1] ?? '',
    }))
    onLoad({ filter: /partyserver.dist.index\.js$/ }, ({ path }) => ({
      contents: PARTYSERVER_PRELUDE + readFileSync(path, 'utf8'),
    }))
    onLoad({ filter: /\.ts$/ }, ({ path }) =>
      path.includes('node_modules')
        ? undefined
        : { loader: 'ts', contents: withSwappableState(path, sizes) },
    )
  },
})

/** Runs a new copy of the product with the given globals. */
type Instantiate = (globals: Readonly<Record<string, unknown>>) => unknown

/** Bundling takes a second or two, so the test files of a process share the result. */
const compiled = new Map<string, Promise<Instantiate>>()

/**
 * Bundles modules, and resolves to a function that runs a new copy of them with the given globals.
 * That function returns all of their exports, and their variables as `modules`. `entries` are paths
 * from the repository's root. The edge and the client need separate ones, because they are checked
 * with different global types.
 */
export function compileProduct(entries: readonly string[], sizes = KEY_SIZES) {
  const key = JSON.stringify([entries, sizes])
  const compiling = compiled.get(key) ?? compile(entries, sizes)
  compiled.set(key, compiling)

  return compiling
}

async function compile(entries: readonly string[], sizes: KeySizes): Promise<Instantiate> {
  const contents = entries.map((path) => `export * from './${path}'`).join('\n')
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: root, loader: 'ts' },
    bundle: true,
    write: false,
    absWorkingDir: root,
    outfile: 'product.js',
    sourcemap: 'external',
    sourcesContent: false,
    format: 'iife',
    globalName: 'product',
    target: 'node26',
    external: ['node:*'],
    loader: { '.sql': 'text' },
    // `globalThis.crypto` would bypass the simulated `crypto`, and real WebCrypto does not finish
    // in virtual time.
    define: {
      'globalThis.crypto': 'crypto',
      'globalThis.addEventListener': 'addPageListener',
      'globalThis.removeEventListener': 'removePageListener',
      'Date.now': 'dateNow',
      'Math.random': 'mathRandom',
      'AbortSignal.timeout': 'timeoutSignal',
    },
    logLevel: 'error',
    plugins: [simulated(sizes)],
  })

  const [sourceMap, script] = outputFiles as [OutputFile, OutputFile]
  const filename = registerSourceMap(sourceMap)

  // These edits must add no lines, or the source map would be wrong.
  const code = script.text
    .replace(LAZY_IMPORT, 'downloadModule("$2").then(() => $1$2')
    .replace(PRIVATE_FIELD, 'get "$1"() { return this.$1 } $1')

  const runsByParameters = new Map<string, ReturnType<typeof compileFunction>>()
  return (globals) => {
    const parameters = ['moduleVariables', ...Object.keys(globals)]
    const run =
      runsByParameters.get(parameters.join()) ??
      compileFunction(`${code}\nreturn product`, parameters, { filename })
    runsByParameters.set(parameters.join(), run)

    const modules = new ModuleVariables()
    return { ...run(modules, ...Object.values(globals)), modules }
  }
}
