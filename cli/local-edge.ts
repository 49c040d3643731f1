// Runs the built edge for `npx waypost dev`, directly in the workerd binary that comes with wrangler. Miniflare could do this too, but just
// importing it takes twice as long as this entire startup. `npx waypost serve` starts workerd through this file too.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { networkInterfaces, tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { CommandError } from './command-error.ts'
import type { ClassConfig } from './edge-classes.ts'
import { OWN_PACKAGE } from './tools.ts'

export const BUILT_EDGE = join(OWN_PACKAGE, 'dist', 'edge')

/** workerd normally starts listening within a few seconds, even if it bundles the Worker and joins a cluster. After this we give up. */
const START_TIMEOUT_MS = 60_000

export interface EdgeConfig extends ClassConfig {
  readonly compatibility_date: string
  readonly compatibility_flags: readonly string[]
  readonly observability: object
  /** The classes of each optional feature. */
  readonly optional: Readonly<Record<string, readonly string[]>>
  readonly vars: Readonly<Record<string, string | number>>
}

/** The configuration of an edge with every feature. */
export const edgeConfig = (): EdgeConfig =>
  JSON.parse(readFileSync(join(BUILT_EDGE, 'all-features.json'), 'utf8')) as EdgeConfig

export interface LocalEdgeOptions {
  /** A folder from which workerd can be imported, such as that of wrangler. */
  readonly project: string
  readonly port: number
  /** Where Durable Objects are stored. */
  readonly stateFolder: string
  /** The Worker's name. Objects are stored under it in the same way as by wrangler, so that both can use one folder. */
  readonly name: string
  /** Settings and secrets that override the defaults. */
  readonly vars: Readonly<Record<string, string | number>>
}

export interface LocalEdge {
  readonly port: number
  /** Resolves when workerd exits, for any reason. */
  readonly ended: Promise<void>
  /** Kills workerd. With `graceMs`, it first gets SIGTERM and that much time to exit by itself. */
  stop(graceMs?: number): Promise<void>
}

export function startLocalEdge(options: LocalEdgeOptions): Promise<LocalEdge> {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-'))
  const config = join(folder, 'config.capnp')
  writeFileSync(config, workerdConfig(folder, options), { mode: 0o600 })
  return startWorkerd(options.project, [config]).finally(() => rmSync(folder, { recursive: true }))
}

/** Runs `workerd serve`, and resolves once it listens. `folder` is one from which workerd can be imported. */
export async function startWorkerd(folder: string, args: readonly string[], env = {}) {
  const child = spawn(workerdBinary(folder), ['serve', '--experimental', '--control-fd=3', ...args], {
    stdio: ['ignore', 'inherit', 'inherit', 'pipe'],
    env: { ...process.env, ...env },
  })
  const kill = () => child.kill('SIGKILL')
  process.once('exit', kill)
  const ended = new Promise<void>((resolve) => {
    child.once('error', () => resolve())
    child.once('exit', () => resolve())
  }).then(() => void process.off('exit', kill))
  const stop = (graceMs = 0) => {
    child.kill(graceMs > 0 ? 'SIGTERM' : 'SIGKILL')
    setTimeout(kill, graceMs).unref()
    return ended
  }
  try {
    return { port: await listeningPort(child), child, ended, stop }
  } catch (error) {
    await stop()
    throw error
  }
}

/** workerd reports the port of each socket on its fourth file descriptor, as JSON. */
function listeningPort(child: ChildProcess): Promise<number> {
  return new Promise((resolve, reject) => {
    const fail = (reason: string) => reject(new CommandError(`The edge did not start: ${reason}.`))
    const timer = setTimeout(() => fail(`no answer in ${START_TIMEOUT_MS / 1_000} s`), START_TIMEOUT_MS)
    let text = ''
    child.stdio[3]?.on('data', (chunk: Buffer) => {
      text += chunk.toString()
      const port = /"socket":"http","port":(\d+)/.exec(text)?.[1]
      if (port === undefined) return
      clearTimeout(timer)
      resolve(Number(port))
    })
    child.once('error', (error) => fail(error.message))
    child.once('exit', (code) => fail(`workerd ended with code ${code}`))
  })
}

/** The `workerd` package exports the path of its binary. */
const workerdBinary = (folder: string): string =>
  createRequire(join(folder, 'package.json'))('workerd').default

function workerdConfig(folder: string, { port, stateFolder, name: worker, vars }: LocalEdgeOptions): string {
  const { compatibility_date, compatibility_flags, durable_objects, vars: defaults } = edgeConfig()
  const text = (value: unknown) => JSON.stringify(String(value))
  const file = (name: string) =>
    `(name = ${text(name)}, esModule = embed ${text(relative(folder, join(BUILT_EDGE, name)))})`
  const entry = 'worker.js'
  const others = readdirSync(BUILT_EDGE).filter((name) => name.endsWith('.js') && name !== entry)
  const { bindings } = durable_objects
  const hosts = hasIpv6() ? ['127.0.0.1', '[::1]'] : ['127.0.0.1']
  const sockets = hosts.map(
    (host, at) => `(name = "http${at || ''}", address = "${host}:${port}", http = (), service = "edge")`,
  )
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "edge", worker = .edge),
    (name = "internet", network = (allow = ["public", "private", "local"], tlsOptions = (trustBrowserCas = true))),
    (name = "objects", disk = (path = ${text(stateFolder)}, writable = true)),
  ],
  sockets = [${sockets.join(', ')}],
);
const edge :Workerd.Worker = (
  modules = [${[entry, ...others].map(file).join(', ')}],
  compatibilityDate = ${text(compatibility_date)},
  compatibilityFlags = [${compatibility_flags.map(text).join(', ')}],
  durableObjectNamespaces = [${bindings.map(({ class_name: name }) => `(className = ${text(name)}, uniqueKey = ${text(`${worker}-${name}`)}, enableSql = true)`).join(', ')}],
  durableObjectStorage = (localDisk = "objects"),
  bindings = [${[
    ...bindings.map(
      ({ name, class_name }) => `(name = ${text(name)}, durableObjectNamespace = ${text(class_name)})`,
    ),
    ...Object.entries({ ...defaults, ...vars }).map(
      ([name, value]) => `(name = ${text(name)}, text = ${text(value)})`,
    ),
  ].join(', ')}],
);
`
}

const hasIpv6 = () =>
  Object.values(networkInterfaces()).some((addresses) => addresses?.some(({ address }) => address === '::1'))
