// `waypost/connections`: manages the direct links of a client, and shares its bandwidth. This file
// only loads the rest, so a page that only chats downloads none of it.

import { CHAT_MS, LIVE_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { type FeatureHost, hostOf, nowMs, type StreamShaper, type To, type Waypost } from '../core/index.ts'
import type { Connections } from './connections.ts'
import type {
  ConnectionsStatus,
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
} from './types.ts'

export type { ConnectionSettings } from '../../protocol/connections/settings.ts'
export type { Share } from '../../protocol/core/base/traffic.ts'
export type {
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
  OverlaySendOptions,
} from './types.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined while nothing has needed the connection manager. */
    readonly connections?: ConnectionsStatus
  }
}

/** Changes the numbers by which links are managed. Rejects, and changes nothing, if one is invalid. */
export async function configure(waypost: Waypost, settings: Partial<ConnectionSettings>): Promise<void> {
  ;(await loaderOf(waypost).load()).configure(settings)
}

/** Keeps a direct link to a peer that a room shows, and makes it again if it fails. */
export async function hold(waypost: Waypost, peer: To): Promise<HeldLink> {
  return (await loaderOf(waypost).load()).hold(peer)
}

/** For features: keeps neighbours among the peers that join the same name. */
export async function joinOverlay(
  waypost: Waypost,
  name: string,
  listener: OverlayListener,
): Promise<Overlay> {
  const [connections, { ManagedOverlay }] = await Promise.all([
    loaderOf(waypost).load(),
    import('./overlay.ts'),
  ])
  return new ManagedOverlay(name, listener, connections)
}

/** For features that choose their own peers: the pool makes, watches and limits their links. */
export async function openHolder(waypost: Waypost, listener: HolderListener): Promise<Holder> {
  return (await loaderOf(waypost).load()).pool.holder(listener)
}

/** For features whose streams never end: until the signal fires, bulk streams also yield to the application's reliable messages. */
export function yieldToChat(waypost: Waypost, signal: AbortSignal): void {
  const loader = loaderOf(waypost)
  loader.chatRequests++
  signal.addEventListener('abort', () => loader.chatRequests--, { once: true })
}

/** Every client calls this by itself. */
export function openConnections(waypost: Waypost): void {
  loaderOf(waypost)
}

const loaders = new WeakMap<Waypost, Loader>()

function loaderOf(waypost: Waypost): Loader {
  const loader = loaders.get(waypost) ?? new Loader(hostOf(waypost, 'connections'))
  loaders.set(waypost, loader)
  return loader
}

/** Loads the code when a peer needs it, or when a stream moves during a call or a game. */
class Loader {
  /** Calls of `yieldToChat` whose signal has not fired. */
  chatRequests = 0
  readonly #host: FeatureHost
  #loading: Promise<Connections> | undefined

  constructor(host: FeatureHost) {
    this.#host = host
    host.onMessage((from, bytes) => void this.load().then((loaded) => loaded.receive(from, bytes), ignore))
    const streamShaper: StreamShaper = {
      turn: (to, share, bytes) => {
        if (!this.#isNeeded()) return undefined
        return this.load().then(
          ({ traffic }) => traffic.turn(to, share, bytes) ?? bytes,
          () => bytes,
        )
      },
      moved: (tab, isOurs, bytes) => {
        if (this.#isNeeded()) this.load().then(({ traffic }) => traffic.moved(tab, isOurs, bytes), ignore)
      },
    }
    host.extend({ streamShaper })
  }

  load(): Promise<Connections> {
    this.#loading ??= import('./connections.ts').then(
      ({ Connections }) => new Connections(this.#host, () => this.#isLive()),
      (error) => {
        this.#loading = undefined // The next reason to load tries again.
        this.#host.reportFailure('loading')(error)
        throw error
      },
    )
    return this.#loading
  }

  #isNeeded(): boolean {
    return this.#loading !== undefined || this.#isLive()
  }

  #isLive(): boolean {
    const { messageAtMs, datagramAtMs, isRealtime } = this.#host.links.activity
    const isChatting = this.chatRequests > 0 && nowMs() < messageAtMs + CHAT_MS
    return isChatting || isRealtime || nowMs() < datagramAtMs + LIVE_MS
  }
}

/** `load` has reported the error. */
const ignore = () => {}
