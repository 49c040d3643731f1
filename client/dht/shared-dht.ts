// The DHT of one client, which all of its handles and other features share. It does nothing until
// it is used. It joins the mesh if that is wanted, and applies each call's timeout and signal.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import type { SignedRecord, Verified } from '../../protocol/dht/types.ts'
import {
  checkOptions,
  type FeatureHandle,
  type FeatureHost,
  type HandleEvents,
  isServer,
  loadCode,
  within,
} from '../host/index.ts'
import type { DhtCallOptions, DhtCalls, KnownPeer, PeersOptions } from './api.ts'
import { DhtClient } from './dht.ts'
import type { Mesh } from './mesh/mesh.ts'

/** Default and maximum number of peers that `dht.peers()` returns. */
const PEERS_LIMIT_DEFAULT = 8
const PEERS_LIMIT_MAX = 64

/** What another feature can change about the DHT. */
export interface DhtExtension {
  /** Overrides the default limit on locally stored content, which is sized for a browser. */
  readonly storedBytesMax?: number

  /** Finds peers that announced themselves, for `dht.peers()`. */
  findPeers?(limit: number, signal: AbortSignal): Promise<readonly KnownPeer[]>
}

export class SharedDht {
  /** The calls for other features, which have no handle. */
  readonly calls: DhtCalls = SharedDht.createCalls({
    call: (_, options, work) => work(this, options as NonNullable<typeof options>),
  })
  readonly #host: FeatureHost
  readonly #joinMeshOnce = lazy(() => this.#joinMesh())
  /** A page does not connect its visitor to strangers unless the application asks for that. */
  #joinsMeshOnUse = isServer()
  #mesh: Mesh | undefined
  #extension: DhtExtension = {}
  /** Undefined until the first call. */
  #client: DhtClient | undefined

  constructor(host: FeatureHost) {
    this.#host = host
  }

  extend(extension: DhtExtension): void {
    this.#extension = { ...this.#extension, ...extension }
  }

  /** Overrides the platform's default. A client that has joined the mesh stays until it closes. */
  async chooseMesh(isWanted: boolean): Promise<void> {
    this.#joinsMeshOnUse = false

    if (isWanted) {
      await this.#joinMeshOnce()
    }
  }

  /** Returns this client's unexpired announcement, if it has one. */
  ownAnnouncement(): Verified<SignedRecord> | undefined {
    return this.#client?.announcement
  }

  /** Returns the DHT's calls, which wait for the handle, and end when it closes. */
  static createCalls(handle: Pick<FeatureHandle<HandleEvents, SharedDht>, 'call'>): DhtCalls {
    const call = <Options extends DhtCallOptions, Result>(
      method: keyof DhtCalls,
      options: Options | undefined,
      action: (dht: DhtClient, options: Options) => Promise<Result>,
    ) => handle.call(method, options, (shared, guarded) => shared.#call(method, guarded, action))

    return {
      // Every call waits at least for the edge's clock, while the caller may reuse its array.
      async put(content, options) {
        const bytes = copyContent(content)
        return call('put', options, (dht, limited) => dht.put(bytes, limited))
      },
      get: (cid, options) => call('get', options, (dht, limited) => dht.get(cid, limited)),
      forget: (cid) => call('forget', {}, (dht) => dht.forget(cid)),
      publish(name, value, options) {
        const copy = value instanceof Uint8Array ? new Uint8Array(value) : value
        return call('publish', options, (dht, limited) => dht.publish(name, copy, limited))
      },
      resolve: (peer, name, options) =>
        call('resolve', options, (dht, limited) => dht.resolve(peer, name, limited)),
      provide: (cids, options) =>
        call('provide', options, (dht, limited) => dht.provide(cids, limited)),
      providers: (cid, options) =>
        call('providers', options, (dht, limited) => dht.providers(cid, limited)),
      register: (name, options) =>
        call('register', options, (dht, limited) => dht.register(name, limited)),
      discover: (name, options) =>
        call('discover', options, (dht, limited) => dht.discover(name, limited)),
      findPeer: (peer, options) =>
        call('findPeer', options, (dht, limited) => dht.findPeer(peer, limited)),
      announce: (about, options) =>
        call('announce', options, (dht, limited) => dht.announce(about, limited)),
      peers: (options) =>
        handle.call('peers', options, (shared, guarded) => shared.#findPeers(guarded)),
    }
  }

  async #findPeers(options: PeersOptions = {}): Promise<readonly KnownPeer[]> {
    checkOptions('peers', options, ['limit', 'capability', 'timeoutMs', 'signal'])

    const { limit = PEERS_LIMIT_DEFAULT, capability } = options
    if (!Number.isInteger(limit) || limit < 1 || limit > PEERS_LIMIT_MAX) {
      throw new RangeError(`peers: limit must be a whole number from 1 to ${PEERS_LIMIT_MAX}`)
    }

    if (capability !== undefined) {
      return this.#call('peers', options, (dht, callOptions) =>
        dht.findCapablePeers(capability, limit, callOptions),
      )
    }

    // A general sample of peers comes from peer exchange, which is a separate feature.
    const { findPeers } = this.#extension
    if (findPeers === undefined) {
      const message = 'peers() without a capability needs the feature peerExchange'
      const hint = "Call `enablePeerExchange(waypost)`, from 'waypost/experimental/network'."
      throw new WaypostError('unsupported', message, { hint })
    }

    return within('peers', { ...options, closed: this.#host.signal }, async (signal) => {
      await this.#host.edge.clock.ready()
      return findPeers(limit, signal)
    })
  }

  /**
   * Applies `timeoutMs` and `signal` to the whole call, including the time taken to load code.
   * `DhtClient` validates the other options.
   */
  async #call<Options extends DhtCallOptions, Result>(
    method: keyof DhtCalls,
    options: Options | undefined = {} as Options,
    action: (dht: DhtClient, options: Options) => Promise<Result>,
  ): Promise<Result> {
    checkTimeoutAndSignal(method, options)

    const { timeoutMs, signal } = options

    // Transfers time out only once they stop making progress.
    const isTransfer = method === 'put' || method === 'get'
    const progressAtMs = isTransfer ? () => this.#client?.progressAtMs ?? 0 : undefined
    const limits = { timeoutMs, signal, closed: this.#host.signal, progressAtMs }

    return within(method, limits, async (callSignal) => {
      if (this.#joinsMeshOnUse) {
        await this.#joinMeshOnce()
      }

      // A value is verified by its hash, so `get` asks for the edge's time only if it needs more.
      if (method !== 'get') {
        await this.#host.edge.clock.ready()
      }

      this.#host.signal.throwIfAborted()
      callSignal.throwIfAborted()

      this.#client ??= new DhtClient(this.#host, () => this.#mesh, this.#extension.storedBytesMax)
      return action(this.#client, { ...options, signal: callSignal })
    })
  }

  async #joinMesh(): Promise<void> {
    const host = this.#host
    const [{ openMesh }] = await Promise.all([
      loadCode(() => import('./mesh/mesh.ts')),
      host.edge.clock.ready(),
    ])

    host.signal.throwIfAborted()
    this.#mesh = openMesh(host.waypost)
  }
}

function copyContent(content: unknown): Uint8Array {
  if (content instanceof ArrayBuffer) {
    return new Uint8Array(content).slice()
  }

  if (ArrayBuffer.isView(content)) {
    return new Uint8Array(content.buffer, content.byteOffset, content.byteLength).slice()
  }

  throw new TypeError(
    'put: the content must be a Uint8Array, another ArrayBuffer view, or an ArrayBuffer',
  )
}

/** Checks that `options` is an object with a valid `timeoutMs` and `signal`. */
function checkTimeoutAndSignal(method: keyof DhtCalls, options: DhtCallOptions): void {
  // `checkOptions` also rejects unknown keys, so we tell it that all of these keys are known.
  const presentKeys = Object.keys(options ?? {})
  checkOptions(method, options, presentKeys)
}
