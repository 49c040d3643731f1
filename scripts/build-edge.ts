// Builds `waypost/edge` into dist/edge: the Worker, its Durable Object classes, and the
// wrangler.json configuration that is needed to deploy them. Its static assets go to dist/assets.
//
// The repository's export lists include every feature and class. An application should get only the
// default features from the main entry point, and each optional feature from a separate entry
// point. The build therefore splits the lists of features by the folder that each line exports
// from, and gives each part the classes that its feature declares.

import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { type BuildOptions, build, type Plugin } from 'esbuild'
import { isolatedDeclarationSync } from 'rolldown/experimental'
import { unstable_readConfig } from 'wrangler'
import { BACKEND_MODULE, withPrivateYjs } from '../cli/local-edge/local-edge.ts'
import { OPTIONAL_FEATURES } from '../workers/core/optional-features.ts'
import * as features from '../workers/features.ts'
import { dashboardFiles, replaceFolder, writeDashboardAssets } from './build-dashboard.ts'
import { browserBundle } from './bundle.ts'
import { dist, root } from './paths.ts'
import { workerBundle } from './source-edge.ts'

const PUBLIC_API = 'workers/edge.ts'
const CLASSES = 'workers/index.ts'
const WORKER_FEATURES = 'workers/features.ts'
const OBJECT_FEATURES = 'durable-objects/features.ts'
const BACKEND_CLIENT = 'client/features/server/member/backend-client.ts'
const OPTIONAL = Object.keys(OPTIONAL_FEATURES)

/**
 * The entry points import these instead of containing them, so that an application can audit and
 * update them. The package's other dependencies are the client's. They cannot all be listed here,
 * because the bundled `ipns` needs another version of `multiformats`.
 */
const LIBRARIES = ['drizzle-orm', 'hono', 'jose', 'partyserver', 'valibot']

export const rootConfig = unstable_readConfig({ config: join(root, 'wrangler.toml') })
const BINDINGS: readonly { name: string; class_name: string }[] =
  rootConfig.durable_objects.bindings

/**
 * The classes that each optional feature needs. The compatibility servers all need the same one.
 */
const OPTIONAL_CLASSES = Object.fromEntries(
  OPTIONAL.map((name) => {
    const feature = Object.values(features).find((each) => each.name === name)
    return [name, Object.values(feature?.objects ?? {})]
  }),
)

const ALL_CLASSES = BINDINGS.map(({ class_name: name }) => name)
const DORMANT_CLASSES = [...new Set(Object.values(OPTIONAL_CLASSES).flat())]

/** `part` is an optional feature, or 'default'. */
function classesOf(part: string): readonly string[] {
  return OPTIONAL_CLASSES[part] ?? ALL_CLASSES.filter((name) => !DORMANT_CLASSES.includes(name))
}

/** Returns the exports of a list that belong to `part`. */
function exportsOf(part: string, list: string): string {
  const lines = readFileSync(join(root, list), 'utf8').match(/^export \{[^}]*\} from '.*'$/gm) ?? []
  const partOf = (line: string) => OPTIONAL.find((name) => line.includes(`/${name}/`)) ?? 'default'
  const belongs = (line: string) =>
    list === CLASSES
      ? classesOf(part).some((name) => line.includes(` ${name} `))
      : partOf(line) === part

  return ['export {}', ...lines.filter(belongs)].join('\n')
}

/**
 * The class of an optional feature is a variable, which that feature's entry point assigns. The
 * runtime reads a Worker's exports only after all of its modules have run.
 */
const dormantSource = (name: string) => `export let ${name} = class extends DormantObject {}
export function enable${name}(real) { ${name} = real }`

const enableSource = (feature: string, name: string) => `
import { enable${name} } from 'entry:dormant'
import { ${name} } from 'part:${feature}:${CLASSES}'
enable${name}(${name})`

const objectsSource = (part: string) => `
import * as objectFeatures from 'part:${part}:${OBJECT_FEATURES}'
import { deployment } from './durable-objects/core/deployment.ts'
deployment.features.push(...Object.values(objectFeatures))`

const featureSource = (name: string) => `${objectsSource(name)}
${classesOf(name)
  .map((className) => enableSource(name, className))
  .join('')}
import * as features from 'part:${name}:${WORKER_FEATURES}'
import { exportedFeatures } from './workers/core/enabled.ts'
for (const feature of Object.values(features)) exportedFeatures[feature.name] = feature`

/** The source of each file of dist/edge. */
const ENTRIES: Readonly<Record<string, string>> = {
  index: `export * from 'entry:objects'
export { edge } from './${PUBLIC_API}'`,
  objects: `export * from 'part:default:${CLASSES}'
export { ${DORMANT_CLASSES.join(', ')} } from 'entry:dormant'
${objectsSource('default')}`,
  dormant: `import { DormantObject } from './durable-objects/core/dormant-object.ts'
${DORMANT_CLASSES.map(dormantSource).join('\n')}`,
  ...Object.fromEntries(OPTIONAL.map((name) => [`feature-${name}`, featureSource(name)])),
  /** The CLI uses this entry to check settings before a deploy. */
  settings: `export { invalidSettings, isProxyList, SETTINGS, selfHostingProblems } from './scripts/wrangler-vars.ts'`,
  /** `waypost serve` wraps the Worker with this entry. */
  'self-hosted': `export { selfHosted } from './workers/self-hosted.ts'`,
  /**
   * A complete edge for tests. It contains every feature, but enables only those listed in the
   * FEATURES setting.
   */
  worker: `export * from './${CLASSES}'
import { edgeWith } from './workers/mounted-edge.ts'
import * as features from './${WORKER_FEATURES}'
import { deployment } from './durable-objects/core/deployment.ts'
export default edgeWith(features, deployment)()`,
}

const options = {
  ...workerBundle,
  splitting: true,
  external: [...workerBundle.external, 'workerd:*'],
  // If Yjs sees `process`, it inspects the terminal, which makes workerd load its Node
  // compatibility layer on every cold start.
  define: { ...workerBundle.define, process: 'undefined' },
  chunkNames: 'chunk-[hash]',
} as const satisfies BuildOptions

export async function buildEdge(): Promise<void> {
  const folder = join(dist, 'edge')
  const { outputFiles, metafile } = await build({
    ...options,
    external: [...options.external, ...LIBRARIES],
    plugins: [entries, externalBackend],
    entryPoints: Object.keys(ENTRIES).map((name) => ({ in: `entry:${name}`, out: name })),
    outdir: folder,
    // wrangler merges these maps into the one that it uploads. Stack traces need only positions.
    sourcemap: true,
    sourcesContent: false,
    metafile: true,
    write: false,
  })

  const files = new Map<string, Uint8Array>()
  const add = (name: string, text: string) => files.set(name, new TextEncoder().encode(text))

  for (const { path, text } of outputFiles) {
    add(relative(folder, path), text)
  }

  const sources = Object.keys(metafile.inputs)
  const addBundle = (name: string, bundle: Bundle) => {
    add(name, bundle.text)
    sources.push(...bundle.sources)
  }

  // The feature `server` can be deleted like any other.
  if (existsSync(join(root, BACKEND_CLIENT))) {
    addBundle(BACKEND_MODULE, await bundleBackend())
  }

  // These are the parts of `waypost/test`, which cli/local-edge/edge-build.ts puts together.
  addBundle('test-edge.cjs', await singleFile('entry:worker', { format: 'cjs' }))
  addBundle('test-platform.mjs', await singleFile('workers/core/testing/platform.ts'))

  add('wrangler.json', `${JSON.stringify(packagedConfig(), null, 2)}\n`)
  add('index.d.ts', declarations(ALL_CLASSES))
  add('objects.d.ts', objectDeclarations(ALL_CLASSES))

  for (const name of OPTIONAL) {
    add(`feature-${name}.d.ts`, 'export {}\n')
  }

  add('LICENSES.txt', licensesOf([...sources, ...(await dashboardSources())]))
  replaceFolder(folder, files)

  writeDashboardAssets(join(dist, 'assets'), await dashboardFiles())
}

/**
 * Returns wrangler.toml as it applies to a folder that has installed the package, without `name`
 * and `main`. The Vite plugin takes what it needs from this too.
 */
function packagedConfig() {
  const installed = 'node_modules/waypost/dist'
  const keys = [
    'compatibility_date',
    'compatibility_flags',
    'minify',
    'keep_names',
    'upload_source_maps',
    'find_additional_modules',
    'rules',
    'observability',
    'durable_objects',
    'exports',
  ] as const

  // An application selects features through its exports.
  const { FEATURES: _, ...vars } = rootConfig.vars

  return {
    ...Object.fromEntries(keys.map((key) => [key, rootConfig[key]])),
    base_dir: `${installed}/edge`,
    assets: { directory: `${installed}/assets`, binding: 'ASSETS' },
    // With a build command, `wrangler dev` reloads only when something in `watch_dir` changes.
    build: { command: `node ${installed}/cli/index.js predeploy`, watch_dir: ['worker.ts', 'src'] },
    vars,
  }
}

/**
 * Bundles the backend's client, which is larger than all the rest of the edge. It imports nothing,
 * so that a deploy can upload it as a module of its own. wrangler does not minify such a module.
 */
async function bundleBackend(): Promise<Bundle> {
  const { text, sources } = await singleFile(BACKEND_CLIENT, { minify: true })
  return { text: withPrivateYjs(text), sources }
}

const externalBackend: Plugin = {
  name: 'external-backend',
  setup({ onResolve }) {
    onResolve({ filter: /\/backend-client\.ts$/ }, () => ({
      path: `./${BACKEND_MODULE}`,
      external: true,
    }))
  },
}

interface Bundle {
  readonly text: string
  readonly sources: readonly string[]
}

/** Bundles an entry together with its dependencies. */
async function singleFile(
  entry: string,
  output: Pick<BuildOptions, 'format' | 'minify'> = {},
): Promise<Bundle> {
  const { outputFiles, metafile } = await build({
    ...options,
    ...output,
    entryPoints: [entry],
    plugins: [entries],
    splitting: false,
    metafile: true,
    write: false,
  })

  const text = outputFiles.map((file) => file.text).join('')
  return { text, sources: Object.keys(metafile.inputs) }
}

async function dashboardSources(): Promise<readonly string[]> {
  const entryPoints = ['dashboard/main.tsx', 'client/index.ts']
  const { metafile } = await build({
    ...browserBundle,
    entryPoints,
    outdir: dist,
    metafile: true,
    write: false,
  })

  return Object.keys(metafile.inputs)
}

/**
 * The built files include third-party packages whose licenses require their text to be distributed.
 */
function licensesOf(sources: readonly string[]): string {
  const folders = sources.flatMap(
    (path) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? [],
  )
  return [...new Set(folders)]
    .sort()
    .map((folder) => {
      const { name, license } = JSON.parse(readFileSync(join(root, folder, 'package.json'), 'utf8'))
      const file = readdirSync(join(root, folder)).find((each) => /^licen[sc]e/i.test(each))
      const text = file && readFileSync(join(root, folder, file), 'utf8').trim()

      return `${name} (${license})\n\n${text ?? 'Its package has no copy of the license.'}\n`
    })
    .join(`\n${'-'.repeat(80)}\n\n`)
}

const entries: Plugin = {
  name: 'entries',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^entry:/ }, ({ path }) => ({ path: path.slice(6), namespace: 'entry' }))
    onLoad({ filter: /./, namespace: 'entry' }, ({ path }) => ({
      contents: ENTRIES[path] ?? '',
      resolveDir: root,
    }))
    onResolve({ filter: /^\.\/features\.ts$/ }, ({ importer }) => {
      const defaultFeatures = { path: `part:default:${WORKER_FEATURES}`, namespace: 'part' }
      return importer === join(root, PUBLIC_API) ? defaultFeatures : undefined
    })
    onResolve({ filter: /^part:/ }, ({ path }) => ({ path, namespace: 'part' }))
    onLoad({ filter: /./, namespace: 'part' }, ({ path }) => {
      const [, part = '', list = ''] = path.split(':')
      return { contents: exportsOf(part, list), resolveDir: dirname(join(root, list)) }
    })
  },
}

/**
 * These declarations avoid Cloudflare's types, so that they also compile in projects that use the
 * DOM types.
 */
const objectDeclarations = (
  classes: readonly string[],
) => `// The Durable Object classes of an edge. Your Worker exports them all.
${classes.map((name) => `export declare class ${name} { private constructor() }`).join('\n')}
export {}
`

/** tsc would also emit the declarations of the whole Worker, which the package does not need. */
function declarations(classes: readonly string[]): string {
  const source = readFileSync(join(root, PUBLIC_API), 'utf8')
  const { code, errors } = isolatedDeclarationSync(PUBLIC_API, source)
  if (errors.length > 0) {
    throw new Error(`${PUBLIC_API}: ${errors.map(({ message }) => message).join('\n')}`)
  }

  return `${code}export { ${classes.join(', ')} } from './objects.js'\n`
}
