// The browser APIs that persistent identities need, in addition to those of platform.ts. The pages
// of one profile share their databases, locks and broadcast channels.

import { getEventListeners } from 'node:events'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import { Disk, KeyRange } from './indexeddb.ts'
import { Page } from './network.ts'
import { PLATFORM } from './platform.ts'
import { currentRealm } from './realm.ts'
import type { Edge } from './workerd.ts'

const currentPage = () => currentRealm() as BrowserPage

interface LockRequest {
  readonly name: string
  readonly page: BrowserPage
  isGranted: boolean
  grant(): void
  reject(reason: unknown): void
}

/** Exclusive Web Locks. The first request for each name holds the lock. */
class Locks {
  #requests: LockRequest[] = []

  request(name: string, { signal, steal }: LockOptions, hold: () => Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted()

      const release = () => this.release((other) => other === request)
      const abort = () => {
        release()
        reject(signal?.reason)
      }
      const grant = () => {
        signal?.removeEventListener('abort', abort)
        if (!signal?.aborted) {
          hold().finally(release).then(resolve, reject)
        }
      }

      const request = { name, page: currentPage(), isGranted: false, grant, reject }
      signal?.addEventListener('abort', abort)

      const victim = steal ? this.#holder(name) : undefined
      victim?.page.after(0, () => victim.reject(new DOMException('Lock stolen', 'AbortError')))
      this.#requests = steal ? [request, ...this.#requests] : [...this.#requests, request]
      this.release((other) => other === victim)
    })
  }

  /** Removes the matching requests, and grants each lock that is then free. */
  release(matches: (request: LockRequest) => boolean): void {
    this.#requests = this.#requests.filter((request) => !matches(request))

    for (const request of this.#requests) {
      if (!request.isGranted && this.#holder(request.name) === request) {
        request.isGranted = true
        request.page.after(0, request.grant)
      }
    }
  }

  #holder(name: string): LockRequest | undefined {
    return this.#requests.find((request) => request.name === name)
  }
}

class FakeBroadcastChannel extends EventTarget {
  readonly page = currentPage()
  readonly name: string
  onmessage: ((event: Event) => void) | undefined

  constructor(name: string) {
    super()
    this.name = name
    this.addEventListener('message', (event) => this.onmessage?.(event))
    this.page.profile.channels.add(this)
  }

  postMessage(message: unknown): void {
    const { channels } = this.page.profile
    if (!channels.has(this)) {
      throw new DOMException('The channel is closed.', 'InvalidStateError')
    }

    for (const other of channels) {
      if (other !== this && other.name === this.name) {
        const event = Object.assign(new Event('message'), { data: structuredClone(message) })
        other.page.after(0, () => channels.has(other) && other.dispatchEvent(event))
      }
    }
  }

  close(): void {
    this.page.profile.channels.delete(this)
  }
}

export class Profile {
  readonly disk = new Disk()
  readonly locks = new Locks()
  readonly channels = new Set<FakeBroadcastChannel>()
  isOnline = true
  userAgent = 'Simulation'
  /** There is none unless a test supplies it. */
  localStorage: Pick<Storage, 'getItem' | 'setItem' | 'removeItem'> | undefined
}

export class BrowserPage extends Page {
  readonly profile: Profile
  /** Node retains a combined signal that has listeners, and so would never free a killed page. */
  #signals: WeakRef<AbortSignal>[] = []
  #signalsAfterPruning = 0

  constructor(name: string, edge: Edge, profile: Profile) {
    super(name, edge.stage, edge)
    this.profile = profile
  }

  /** Fires an event of the window or the document. */
  dispatch(type: string): void {
    this.after(0, () => {
      for (const { event, listener, signal } of [...this.listeners]) {
        if (event === type && !signal?.aborted) {
          Reflect.apply(listener as EventListener, undefined, [{ type }])
        }
      }
    })
  }

  /** Prunes the list only when it has doubled, so that a burst of calls takes linear time. */
  rememberSignal(signal: AbortSignal): void {
    this.#signals.push(new WeakRef(signal))

    if (this.#signals.length > 2 * this.#signalsAfterPruning) {
      this.#signals = this.#signals.filter((each) => each.deref()?.aborted === false)
      this.#signalsAfterPruning = this.#signals.length
    }
  }

  /** Ends the page without running any of its code. The browser releases what the page held. */
  override kill(): void {
    super.kill()
    this.breakConnections({ page: false, edge: true })

    for (const signal of this.#signals.flatMap((each) => each.deref() ?? [])) {
      for (const listener of getEventListeners(signal, 'abort')) {
        signal.removeEventListener('abort', listener as EventListener)
      }
    }

    const { locks, channels, disk } = this.profile
    locks.release(({ page }) => page === this)

    for (const channel of [...channels].filter(({ page }) => page === this)) {
      channel.close()
    }

    for (const connection of [...disk.connections].filter(({ realm }) => realm === this)) {
      connection.close()
    }
  }
}

/** Node's compression streams work on other threads, and so would not finish in virtual time. */
function synchronousStream(convert: (input: Uint8Array) => Uint8Array) {
  return class extends TransformStream<Uint8Array, Uint8Array> {
    constructor() {
      const chunks: Uint8Array[] = []
      super({
        transform: (chunk) => {
          chunks.push(chunk)
        },
        flush: (output) => output.enqueue(new Uint8Array(convert(Buffer.concat(chunks)))),
      })
    }
  }
}

function anySignal(sources: AbortSignal[]): AbortSignal {
  const signal = AbortSignal.any(sources)
  const page = currentRealm()
  if (page instanceof BrowserPage) {
    page.rememberSignal(signal)
  }

  return signal
}

const GLOBALS = {
  ...PLATFORM,
  AbortSignal: new Proxy(AbortSignal, {
    get: (real, name) => (name === 'any' ? anySignal : Reflect.get(real, name)),
  }),
  Date: new Proxy(Date, {
    construct: (_, values) =>
      Reflect.construct(Date, values.length ? values : [PLATFORM.dateNow()]),
  }),
  // `nextTurn` would otherwise use a real `MessageChannel`, which runs outside virtual time.
  setImmediate: (run: () => void) => PLATFORM.setTimeout(run),
  BroadcastChannel: FakeBroadcastChannel,
  CompressionStream: synchronousStream(deflateRawSync),
  DecompressionStream: synchronousStream(inflateRawSync),
  IDBKeyRange: KeyRange,
  indexedDB: {
    databases: () => currentPage().profile.disk.databases(),
    open: (name: string) => currentPage().profile.disk.open(name),
    deleteDatabase: (name: string) => currentPage().profile.disk.deleteDatabase(name),
  },
  location: new URL('https://app.test/'),
  document: {
    hidden: false,
    addEventListener: PLATFORM.addPageListener,
    removeEventListener: PLATFORM.removePageListener,
  },
  navigator: {
    get userAgent() {
      return currentPage().profile.userAgent
    },
    get onLine() {
      return currentPage().profile.isOnline
    },
    get locks() {
      return currentPage().profile.locks
    },
  },
}

/** Returns the globals for one copy of the product. Its `globalThis` hides that it runs in Node. */
export const browserGlobals = () => ({
  ...GLOBALS,
  globalThis: {
    ...GLOBALS,
    get localStorage() {
      return currentPage()?.profile?.localStorage
    },
  },
})
