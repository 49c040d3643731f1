// Sets the stage for a comparison in browsers: the network, and for each library its page and its
// own server. All servers are in the same place, and run with their default options, unless a
// benchmark has to lift a limit of our edge.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { installFolder } from '../scripts/install-folder.ts'
import { root } from '../scripts/paths.ts'
import { PEER_SERVER } from '../test/features/compat/peerjs/library.ts'
import { TRACKER_SERVER, WEBTORRENT_FOLDER } from '../test/features/compat/tracker/library.ts'
import { startOriginal } from '../test/support/compat/wire.ts'
import { byName, progress, WAYPOST } from './benchmark.ts'
import { deployedWorker, SETTINGS_FOR_PAGES } from './deployed-edge.ts'
import { createFront } from './front.ts'
import { type Device, type Internet, openInternet } from './internet.ts'
import type { Conditions } from './network.ts'
import { bundle, startWorkerd, type Worker } from './server.ts'
import { buildPages } from './site.ts'

export type Library =
  typeof WAYPOST | 'PeerJS' | 'Trystero' | 'PartyKit' | 'y-websocket' | 'Hocuspocus' | 'Nostr'

export interface Stage<Name extends Library> {
  readonly internet: Internet
  /** Each server's own port on this machine, without distance or TLS. */
  readonly ports: Readonly<Record<Name, number>>
  urlOf(library: Name, device: Device, query?: Record<string, string>): string
}

/** `app` is the first part of the pages' names, such as `chat` in `chat-peerjs`. */
export async function openStage<Name extends Library>(
  stack: AsyncDisposableStack,
  app: string,
  libraries: readonly Name[],
  guest: Conditions,
  edgeSettings: Worker['settings'] = {},
  guestCount = 1,
): Promise<Stage<Name>> {
  installFolder('bench/competitors')
  await buildPages(libraries.map((library) => pageOf(app, library)))

  const internet = await openInternet(stack, guest, guestCount)

  progress.show('starting the servers')
  const ports = await byName(libraries, (library) => {
    return library === WAYPOST
      ? startEdge(stack, internet.stunUrls, edgeSettings)
      : startCompetitor(stack, library)
  })
  const addresses = await byName(libraries, async (library) => {
    return internet.expose(await createFront(stack, ports[library]))
  })

  return {
    internet,
    ports,
    urlOf(library, device, query) {
      // Waypost learns about the STUN servers from its edge, and the others from their page.
      const search = new URLSearchParams({ stun: internet.stunUrls[0] ?? '', ...query })
      return `https://${addresses[library][device]}/${pageOf(app, library)}/?${search}`
    },
  }
}

export function pageOf(app: string, library: Library): string {
  return `${app}-${library.toLowerCase()}`
}

/**
 * A client signs the origin that it calls, so the edge must see the URL as Cloudflare passes it.
 */
const BEHIND_TLS = `import edge from './edge.js'
export * from './edge.js'
export default {
  ...edge,
  fetch(request, env, context) {
    const url = new URL(request.url)
    url.protocol = request.headers.get('X-Forwarded-Proto') ?? url.protocol
    return edge.fetch(new Request(url, request), env, context)
  },
}`

/** Returns the port of the edge. */
export async function startEdge(
  stack: AsyncDisposableStack,
  stunUrls: Internet['stunUrls'],
  settings: Worker['settings'],
): Promise<number> {
  const worker = await deployedWorker()
  const ICE_SERVERS = JSON.stringify(stunUrls.length === 0 ? [] : [{ urls: stunUrls }])
  const edge = await startWorkerd({
    ...worker,
    script: BEHIND_TLS,
    modules: { ...worker.modules, 'edge.js': worker.script },
    settings: { ...worker.settings, ...SETTINGS_FOR_PAGES, ...settings, ICE_SERVERS },
  })

  return stack.use(edge).port
}

/** Returns the port of the library's server. */
export async function startCompetitor(
  stack: AsyncDisposableStack,
  library: Library,
): Promise<number> {
  if (library === 'PartyKit') {
    const script = await bundle({ entryPoints: ['bench/bare/partyserver.ts'], minify: true })
    const classes = { Chat: 'Chat', Lobby: 'Lobby', Team: 'Team' }
    return stack.use(await startWorkerd({ script, classes, settings: {} })).port
  }

  if (library === 'Nostr') {
    const script = await bundle({ entryPoints: ['bench/bare/nostr-relay.ts'], minify: true })
    const classes = { RELAY: 'NostrRelay' }
    return stack.use(await startWorkerd({ script, classes, settings: {} })).port
  }

  if (library === 'PeerJS' || library === 'Trystero') {
    installFolder(library === 'PeerJS' ? 'bench/competitors' : WEBTORRENT_FOLDER)
    const server = await startOriginal(library === 'PeerJS' ? PEER_SERVER : TRACKER_SERVER)
    stack.adopt(server.process, (child) => {
      child.kill()
    })

    return server.port
  }

  const script = join(root, 'bench', 'competitors', 'document-server.ts')
  const server = fork(script, [library.toLowerCase()], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  stack.adopt(server, (child) => {
    child.kill()
  })

  const [port] = await Promise.race([once(server, 'message'), once(server, 'exit').then(() => [])])
  if (port === undefined) {
    throw new Error(`the ${library} server exited while starting`)
  }

  return port
}
