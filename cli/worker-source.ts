// Generates the JavaScript of the Worker for an application that has no Worker of its own, and for
// this repository's wrangler.toml.

import { join, relative, sep } from 'node:path'
import { BUILT_EDGE } from './local-edge.ts'

/** A disabled feature's object postpones its alarm by a week, because each alarm is billed. */
const DORMANT_ALARM_MS = 7 * 86_400_000

/** Returns the quoted specifier with which a module in `folder` imports the file at `path`. */
export const importSpecifier = (folder: string, path: string) =>
  JSON.stringify(`./${relative(folder, path).replaceAll(sep, '/')}`)

interface WorkerParts {
  /** The names of the enabled optional features. */
  readonly features: readonly string[]
  /** The classes of disabled features, which are exported as placeholders. */
  readonly dormantClasses: readonly string[]
  /** The path of the application's functions, if it has any. */
  readonly functions: string | undefined
  readonly hasSite: boolean
}

/** Returns the source of a Worker that will be saved in `folder`. */
export function workerSource(folder: string, parts: WorkerParts): string {
  const { features, functions } = parts
  const edgeModule = (name: string) => importSpecifier(folder, join(BUILT_EDGE, `${name}.js`))

  const imports = [`import { edge, site } from ${edgeModule('index')}`]
  if (functions !== undefined) {
    imports.push(`import functions from ${importSpecifier(folder, functions)}`)
  }

  const classModules = ['objects', ...features.map((name) => `feature-${name}`)]
  const classExports = classModules.map((name) => `export * from ${edgeModule(name)}`)

  return `// Made by \`npx waypost\`. Changes are lost.
${imports.join('\n')}

${classExports.join('\n')}
export default ${handlerSource(parts)}
${dormantSource(parts.dormantClasses)}`
}

/** `site()` moves the edge from `/` to `/edge`, to make space for the application. */
function handlerSource({ functions, hasSite }: WorkerParts): string {
  if (functions !== undefined) {
    return 'site(edge(), functions)'
  }

  return hasSite ? 'site(edge())' : 'edge()'
}

/**
 * Returns the source of placeholders for the classes of disabled features. Cloudflare refuses a
 * deploy that drops a class, and we do not know which features earlier deploys had.
 *
 * Only leftovers can wake a placeholder: a socket, an alarm, or the revocation of a user who once
 * had a socket there. It closes its sockets, and keeps its data and its alarm for the day when the
 * feature is enabled again.
 */
function dormantSource(classes: readonly string[]): string {
  return `
import { DurableObject } from 'cloudflare:workers'

class Dormant extends DurableObject {
  webSocketMessage(socket) {
    this.webSocketClose(socket)
  }
  webSocketClose(socket) {
    socket.close(1001, 'this feature has been disabled')
  }
  hasSocketsOf() {
    return false
  }
  recheckSockets() {
    return false
  }
  alarm() {
    return this.ctx.storage.setAlarm(Date.now() + ${DORMANT_ALARM_MS})
  }
}
${classes.map((name) => `export class ${name} extends Dormant {}`).join('\n')}
`
}
