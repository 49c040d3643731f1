// Generates the configuration with which workerd.ts runs a bundled Worker on this machine.

import { networkInterfaces } from 'node:os'
import type { Modules, WorkerConfig } from '../../../cli/local-edge/miniflare.ts'

/** What to run, and where it listens and stores its data. */
export interface WorkerSetup {
  readonly config: WorkerConfig
  readonly modules: Modules
  /** The port on the loopback addresses. With 0, the system chooses one on 127.0.0.1. */
  readonly port: number
  /** Where Durable Objects are stored. */
  readonly stateFolder: string
  /** Static assets, which the Worker reads through its binding ASSETS. */
  readonly assetsFolder?: string | undefined
  /** A request header whose JSON becomes `request.cf`, so that a test can choose its location. */
  readonly cfHeader?: string
  /** Additional isolates of the Worker. Each has its own port, and all share the same objects. */
  readonly spareIsolates?: number
}

/** A listening socket in workerd's configuration. `service` names the isolate that answers. */
export interface ListeningSocket {
  readonly name: string
  readonly address: string
  readonly service: string
}

export function listSockets({ port, spareIsolates = 0 }: WorkerSetup): readonly ListeningSocket[] {
  const sockets = [{ name: 'http', address: `127.0.0.1:${port}`, service: 'edge' }]

  // Browsers resolve "localhost" to either loopback address.
  const addresses = Object.values(networkInterfaces()).flat()
  const hasIpv6 = addresses.some((entry) => entry?.address === '::1')
  const isPortFixed = port !== 0
  if (isPortFixed && hasIpv6) {
    sockets.push({ name: 'ipv6', address: `[::1]:${port}`, service: 'edge' })
  }

  for (let index = 0; index < spareIsolates; index++) {
    sockets.push({ name: `spare${index}`, address: '127.0.0.1:0', service: `spare${index}` })
  }

  return sockets
}

const quote = (text: string) => JSON.stringify(text)

/** Returns the configuration in workerd's own format, which is Cap'n Proto text. */
export function workerdConfig(setup: WorkerSetup, sockets: readonly ListeningSocket[]): string {
  const { config, stateFolder, assetsFolder, cfHeader } = setup
  const worker = workerFields(setup)

  const namespaces = config.durable_objects.bindings.map(({ class_name }) => {
    const key = `${config.name}-${class_name}`
    return `(className = ${quote(class_name)}, uniqueKey = ${quote(key)}, enableSql = true)`
  })
  const spares = sockets
    .filter(({ service }) => service !== 'edge')
    .map(({ service }) => `(name = "${service}", worker = (${worker}))`)

  const date = `compatibilityDate = ${quote(config.compatibility_date)}`
  const assets = assetsFolder
    ? [`(name = "assets", assets = (path = ${quote(assetsFolder)}, config = "{}", ${date}))`]
    : []

  const http = cfHeader === undefined ? '' : `cfBlobHeader = ${quote(cfHeader)}`
  const listeners = sockets.map(
    ({ name, address, service }) =>
      `(name = "${name}", address = "${address}", http = (${http}), service = "${service}")`,
  )

  // During development, webhooks and trace collectors have local addresses, so we allow those.
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "edge", worker = (
      ${worker},
      durableObjectNamespaces = [${namespaces}],
      durableObjectStorage = (localDisk = "objects"),
    )),
    (name = "objects", disk = (path = ${quote(stateFolder)}, writable = true)),
    (name = "internet", network = (
      allow = ["public", "private", "local"],
      tlsOptions = (trustBrowserCas = true),
    )),
    ${[...assets, ...spares]}
  ],
  sockets = [${listeners}],
);
`
}

/** Returns the part of the configuration that all isolates of the Worker have in common. */
function workerFields({ config, modules, assetsFolder }: WorkerSetup): string {
  // workerd takes the first module as the entry point.
  const names = new Set(['worker.js', ...Object.keys(modules)])
  const files = [...names].map((name) => `(name = ${quote(name)}, esModule = embed ${quote(name)})`)

  const objects = config.durable_objects.bindings.map(({ name, class_name }) => {
    const namespace = `(className = ${quote(class_name)}, serviceName = "edge")`
    return `(name = ${quote(name)}, durableObjectNamespace = ${namespace})`
  })
  const vars = Object.entries(config.vars).map(([name, value]) => {
    const text = typeof value === 'object' ? JSON.stringify(value) : String(value)
    return `(name = ${quote(name)}, text = ${quote(text)})`
  })
  const assets = assetsFolder
    ? ['(name = "ASSETS", service = (name = "assets", entrypoint = "AssetWorker"))']
    : []

  return `modules = [${files}],
      compatibilityDate = ${quote(config.compatibility_date)},
      compatibilityFlags = [${config.compatibility_flags.map(quote)}],
      bindings = [${[...objects, ...vars, ...assets]}]`
}
