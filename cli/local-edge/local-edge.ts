// The built edge that ships with the package: its files and its configuration.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { WAYPOST_FOLDER } from '../tools.ts'

export const BUILT_EDGE = join(WAYPOST_FOLDER, 'dist', 'edge')
/** The file of BUILT_EDGE that holds the backend's client. Only the backend's object imports it. */
export const BACKEND_MODULE = 'backend-client.js'
/** With this compatibility flag, the runtime compiles a module only when it is imported. */
export const LAZY_MODULES_FLAG = 'new_module_registry'
/** Static assets that contain only the dashboard. */
export const BUILT_ASSETS = join(WAYPOST_FOLDER, 'dist', 'assets')

export interface EdgeConfig {
  readonly compatibility_date: string
  readonly compatibility_flags: readonly string[]
  readonly observability: object
  readonly durable_objects: {
    readonly bindings: readonly { readonly name: string; readonly class_name: string }[]
  }
  readonly exports: Readonly<Record<string, unknown>>
  readonly vars: Readonly<Record<string, string | number>>
}

export const edgeConfig = (): EdgeConfig =>
  JSON.parse(readFileSync(join(BUILT_EDGE, 'wrangler.json'), 'utf8')) as EdgeConfig

// ---- copies of Yjs ------------------------------------------------------------------------------

// Yjs marks the global object, and logs an error if a second copy of it is evaluated, because types
// from two copies do not mix. The edge's copy exchanges only bytes with the application's, and each
// simulated isolate has its own, so for those the message would be a false alarm.

const SHARED_MARK = '"__ $YJS$ __"'

/**
 * Makes the copy of Yjs in a bundle use a mark that no other copy sees. It has the same length, so
 * the bundle's source map stays valid.
 */
export function withPrivateYjs(bundle: string): string {
  return bundle.replaceAll(SHARED_MARK, 'Symbol()'.padEnd(SHARED_MARK.length))
}
