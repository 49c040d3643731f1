// Generates the JavaScript of the Worker for an application that has no Worker of its own.

import { join, relative, sep } from 'node:path'
import { BUILT_EDGE } from './local-edge.ts'

/** A disabled feature's object postpones its alarm by a week, because each alarm is billed. */
const DORMANT_ALARM_MS = 7 * 86_400_000

/** Returns the `from` clause with which a module in `folder` imports the file at `path`. */
export const importFrom = (folder: string, path: string) =>
  `from ${JSON.stringify(`./${relative(folder, path).replaceAll(sep, '/')}`)}`

/**
 * Returns the source of the Worker. If there are no files and no functions, the edge is mounted at
 * `/`.
 */
export function workerSource(
  folder: string,
  features: readonly string[],
  functions: string | undefined,
  hasSite: boolean,
): string {
  const from = (path: string) => importFrom(folder, path)
  const withoutFunctions = hasSite ? 'site(edge())' : 'edge()'
  const handler = functions ? 'site(edge(), functions)' : withoutFunctions
  const parts = ['objects', ...features.map((name) => `feature-${name}`)]

  return `// Made by \`npx waypost\`. Changes are lost.
import { edge, site } ${from(join(BUILT_EDGE, 'index.js'))}
${functions ? `import functions ${from(functions)}\n` : ''}
${parts.map((part) => `export * ${from(join(BUILT_EDGE, `${part}.js`))}`).join('\n')}
export default ${handler}
`
}

/**
 * Returns the source of placeholders for the classes of disabled features. Cloudflare refuses a
 * deploy that drops a class, and we do not know which features earlier deploys had.
 *
 * A placeholder has no binding, so only a leftover socket or alarm can wake it. It closes its
 * sockets, and keeps its data and its alarm for the day when the feature is enabled again.
 */
export function dormantSource(classes: readonly string[]): string {
  return `
import { DurableObject } from 'cloudflare:workers'

class Dormant extends DurableObject {
  webSocketMessage(socket) {
    this.webSocketClose(socket)
  }
  webSocketClose(socket) {
    socket.close(1001, 'this feature has been disabled')
  }
  alarm() {
    return this.ctx.storage.setAlarm(Date.now() + ${DORMANT_ALARM_MS})
  }
}
${classes.map((name) => `export class ${name} extends Dormant {}`).join('\n')}
`
}
