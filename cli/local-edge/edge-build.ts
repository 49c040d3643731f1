// A build is an edge that has been bundled to run on this machine, for tests. It runs inside the
// platform (workers/core/testing/platform.ts), which simulates Cloudflare's isolates, latency and
// quotas. `mainModule` joins the two into one Worker.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CloudOptions, PlatformOptions, Vars } from '../../protocol/core/testing/controls.ts'
import {
  BUILT_ASSETS,
  BUILT_EDGE,
  type EdgeConfig,
  edgeConfig,
  withPrivateYjs,
} from './local-edge.ts'

/** How an edge is configured and observed, wherever it runs. */
export interface EdgeOptions {
  /** Settings and secrets, in addition to the defaults. */
  readonly vars?: Vars
  /**
   * Turns on the production-like mode: several isolates, client addresses, latency and the Free
   * plan's limits.
   */
  readonly cloud?: boolean | CloudOptions
  /** Receives each line that the edge logs. By default, they go to the terminal. */
  readonly onLog?: (line: string) => void
  /**
   * Receives what a Tail Worker would: one event per invocation, with request headers redacted as
   * on Cloudflare.
   */
  readonly onTail?: (event: Readonly<Record<string, unknown>>) => void
}

/** The options of `startEdge()` in `waypost/test`. They add what to run, and where. */
export interface LaunchOptions extends EdgeOptions {
  /** The build to run. Defaults to the edge that ships with this package. */
  readonly build?: EdgeBuild
  /** The port to listen on. Defaults to any free port. */
  readonly port?: number
  /** Where objects are stored. Default: a temporary folder. */
  readonly stateFolder?: string
}

/** The defaults of the production-like mode, which the option `cloud` turns on. */
const CLOUD_DEFAULTS: Required<CloudOptions> = {
  isolates: 3,
  requestsPerIsolate: 20,
  isolatePerWake: false,
  latencyMs: 20,
  evictionsPerSecond: 0,
  seed: 1,
  plan: 'free',
}
/** Without `cloud`, there is one long-lived isolate, and no latency or daily quota. */
const PLAIN_OPTIONS: Required<CloudOptions> = {
  isolates: 1,
  requestsPerIsolate: Number.MAX_SAFE_INTEGER,
  isolatePerWake: false,
  latencyMs: 0,
  evictionsPerSecond: 0,
  seed: 1,
  plan: 'paid',
}

/** @hidden */
export interface EdgeBuild {
  readonly config: Pick<
    EdgeConfig,
    'compatibility_date' | 'compatibility_flags' | 'durable_objects' | 'vars'
  >
  /** The Worker with its object classes, bundled as CommonJS. */
  readonly edgeSource: string
  /** workers/core/testing/platform.ts, bundled as an ES module. */
  readonly platformSource: string
  /** The static assets with the dashboard, if the build has one. */
  readonly assetsFolder?: string
}

/** @hidden */
export function packagedBuild(): EdgeBuild {
  const read = (name: string) => readFileSync(join(BUILT_EDGE, name), 'utf8')
  const config = edgeConfig()

  return {
    // This build contains every feature, and the setting enables them.
    config: { ...config, vars: { ...config.vars, FEATURES: '' } },
    edgeSource: read('test-edge.cjs'),
    platformSource: read('test-platform.mjs'),
    assetsFolder: BUILT_ASSETS,
  }
}

/**
 * Returns the module that runs the edge inside the platform. That module imports `platformSource`
 * as platform.js, and needs the compatibility flag `unsafe_module`.
 */
export function mainModule(
  { config, edgeSource }: EdgeBuild,
  cloud: boolean | CloudOptions | undefined,
): string {
  const { bindings } = config.durable_objects
  const classes = Object.fromEntries(bindings.map(({ name, class_name }) => [name, class_name]))
  const options: PlatformOptions = { ...resolveCloudOptions(cloud), classes }
  const exports = bindings.map(
    ({ name, class_name }) => `export const ${class_name} = platform.objectClass('${name}')`,
  )

  // Yjs logs an error if it is loaded twice, unless each copy is hidden from the others.
  const edgeCode = withPrivateYjs(edgeSource)

  return [
    "import * as workers from 'cloudflare:workers'",
    "import { Platform } from './platform.js'",
    // The edge is bundled with everything but Node's modules and `cloudflare:workers`.
    "const require = (name) => (name.startsWith('node:') ? process.getBuiltinModule(name) : workers)",
    // Each simulated isolate calls `load()`, and so gets its own copy of the edge.
    `function load() {\nconst module = {};\n${edgeCode}\nreturn module.exports\n}`,
    `const platform = new Platform(load, workers.env, ${JSON.stringify(options)})`,
    ...exports,
    'export default { fetch: (request, env, context) => platform.fetch(request, context) }',
  ].join('\n')
}

function resolveCloudOptions(cloud: boolean | CloudOptions | undefined): Required<CloudOptions> {
  if (!cloud) {
    return PLAIN_OPTIONS
  }

  return cloud === true ? CLOUD_DEFAULTS : { ...CLOUD_DEFAULTS, ...cloud }
}
