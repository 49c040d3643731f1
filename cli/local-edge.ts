// Finds the built edge that ships with the package, and runs it for `npx waypost dev`.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ClassConfig } from './edge-classes.ts'
import { type HostOptions, type RunningWorker, startMiniflare } from './miniflare.ts'
import { WAYPOST_FOLDER } from './tools.ts'

export const BUILT_EDGE = join(WAYPOST_FOLDER, 'dist', 'edge')
/** The file of BUILT_EDGE that holds the backend's client. Only the backend's object imports it. */
export const BACKEND_MODULE = 'backend-client.js'
/** With this compatibility flag, the runtime compiles a module only when it is imported. */
export const LAZY_MODULES_FLAG = 'new_module_registry'
/** Static assets that contain only the dashboard. */
export const BUILT_ASSETS = join(WAYPOST_FOLDER, 'dist', 'assets')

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

export interface LocalEdgeOptions extends HostOptions {
  /** The Worker's name, under which its objects are stored. */
  readonly name: string
  readonly port: number
  readonly stateFolder: string
  /** Settings and secrets that override the defaults. */
  readonly vars: Readonly<Record<string, string | number>>
}

export function startPackagedEdge({
  name,
  vars,
  ...options
}: LocalEdgeOptions): Promise<RunningWorker> {
  const read = (file: string) => readFileSync(join(BUILT_EDGE, file), 'utf8')
  const scripts = readdirSync(BUILT_EDGE).filter((file) => file.endsWith('.js'))
  const modules = Object.fromEntries(scripts.map((file) => [file, read(file)]))

  const defaults = edgeConfig()
  return startMiniflare({
    ...options,
    config: { ...defaults, name, vars: { ...defaults.vars, ...vars } },
    assetsFolder: BUILT_ASSETS,
    modules,
  })
}
