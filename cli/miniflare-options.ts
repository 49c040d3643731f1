// Translates our options and the edge's wrangler configuration into Miniflare's format, for
// miniflare-edge.ts. Miniflare runs the edge as one Worker. If the caller wants tail events, a
// second Worker passes them to this process.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { json } from 'node:stream/consumers'
import type { MiniflareOptions } from 'miniflare'
import { CONTROL_PATH } from '../protocol/testing/controls.ts'
import { type EdgeBuild, mainModule, packagedBuild } from './edge-build.ts'
import type { EdgeOptions, LaunchOptions } from './launch-options.ts'

export function toMiniflareOptions(options: LaunchOptions): MiniflareOptions {
  const { build = packagedBuild(), stateFolder, onLog = console.log, onTail } = options

  // The direct socket bypasses Miniflare's development proxy, which rewrites errors and headers.
  const worker = { config: edgeWorker(build, options), dev: { unsafeDirectSockets: [{ port: 0 }] } }

  return {
    cf: false,
    enableDevRegistry: false,
    handleStructuredLogs: ({ message }) => onLog(message),
    ...(stateFolder !== undefined && { resourcePersistencePath: stateFolder }),
    workers: onTail ? [worker, { config: tailWorker(build, onTail) }] : [worker],
  }
}

function edgeWorker(build: EdgeBuild, { cloud, vars, onTail }: EdgeOptions) {
  const { config, assetsFolder } = build
  const { bindings } = config.durable_objects

  const assetBindings = assetsFolder ? [['ASSETS', { type: 'assets' }]] : []
  const varBindings = Object.entries({ ...config.vars, ...vars }).map(([name, value]) => [
    name,
    { type: 'text', value: `${value}` },
  ])
  const objectBindings = bindings.map(({ name, class_name }) => [
    name,
    { type: 'durable-object', worker: 'edge', exportName: class_name },
  ])

  const objectClass = { type: 'durable-object', storage: 'sqlite' } as const
  return {
    name: 'edge',
    compatibilityDate: config.compatibility_date,
    compatibilityFlags: [...config.compatibility_flags, 'unsafe_module'],
    manifest: workerManifest(build, mainModule(build, cloud)),
    ...(assetsFolder && { assets: { directory: assetsFolder, hasUserWorker: true } }),
    env: Object.fromEntries([...assetBindings, ...varBindings, ...objectBindings]),
    exports: Object.fromEntries(bindings.map(({ class_name }) => [class_name, objectClass])),
    tailConsumers: onTail ? [{ worker: 'tail' }] : [],
  }
}

/** Returns a Tail Worker that posts its events to this process. */
function tailWorker(build: EdgeBuild, onTail: (event: Record<string, unknown>) => void) {
  const source = `export default { tail: (events, env) => env.NODE.fetch('http://node', { method: 'POST', body: JSON.stringify(events) }) }`

  const receiveEvents = async (request: IncomingMessage, response: ServerResponse) => {
    const events = (await json(request)) as Record<string, unknown>[]
    for (const event of events) {
      const isOurOwnRequest = JSON.stringify(event).includes(CONTROL_PATH)
      if (!isOurOwnRequest) {
        onTail(event)
      }
    }

    response.end()
  }

  return {
    name: 'tail',
    compatibilityDate: build.config.compatibility_date,
    manifest: workerManifest(build, source),
    env: { NODE: { type: 'node-handler', handler: receiveEvents } as const },
  }
}

function workerManifest(build: EdgeBuild, mainSource: string) {
  return {
    mainModule: 'main.js',
    modules: {
      'main.js': { type: 'esm', contents: mainSource },
      'platform.js': { type: 'esm', contents: build.platformSource },
    } as const,
  }
}
