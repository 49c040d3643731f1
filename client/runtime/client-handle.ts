// The object that `createClient()` returns. It exists at once, and holds what the application has
// asked for so far: its listeners, channels, rooms and features. The *client* (client.ts) that does
// the work needs an identity, and so comes later.
//
// A start has three steps. The client is *attached* once it has its identity, and the features open
// then, so that none can miss a message. It is *ready* once a stored identity has also been
// checked. Only then do rooms join, and the application's calls go ahead.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type {
  ChannelOptions,
  ClientEvents,
  ClientOptions,
  Contact,
  Fields,
  ReadyWaypost,
  RoomOptions,
  SignOutOptions,
  Status,
  Waypost,
} from '../core/api.ts'
import {
  OpenHandle,
  reportedErrors,
  SharedResource,
  waitForDelays,
  whenReady,
} from '../core/base/handles.ts'
import { report } from '../core/base/listeners.ts'
import { Channels } from '../core/channels/channels.ts'
import type { FirstRequest } from '../core/login/login-request.ts'
import { setBlockedAndSave } from '../rooms/blocked-peers.ts'
import { type OpenRoom, openRoom } from '../rooms/open-room.ts'
import { type ApplicationSide, buildStatus, type WaypostClient } from './client.ts'
import { ClientSender } from './client-sender.ts'

/** Switches a feature on. If it returns a promise at the client's start, `ready` waits for that. */
type OpenFeature = (waypost: ReadyWaypost) => unknown

/** Creates a client for this handle, passes it to `attach`, and resolves when it is ready. */
type StartClient = (handle: ClientHandle) => Promise<WaypostClient>

const clientHandles = new WeakMap<object, ClientHandle>()

export function getClientHandle(waypost: Waypost, caller: string): ClientHandle {
  const handle = clientHandles.get(waypost)
  if (handle === undefined) {
    throw new TypeError(`${caller}: the first argument must be a client, from createClient()`)
  }

  return handle
}

/**
 * Calls `open` once for this client and feature: when the client starts, or now if it has.
 *
 * @example
 * export const enableGreetings = (waypost: Waypost) =>
 *   enableFeature(waypost, 'greeter', openGreeter)
 */
export function enableFeature(waypost: Waypost, feature: string, open: OpenFeature): void {
  const { features, client, api } = getClientHandle(waypost, feature)
  if (features.has(feature)) {
    return
  }

  features.set(feature, open)
  if (client?.isClosed === false) {
    open(api)
  }
}

/**
 * Makes the client's start wait for this work, and for the application to use its result, because
 * deriving the keys would block the page's thread. The work must not wait for the client or the
 * network.
 */
export function delayClientUntil(waypost: Waypost, work: Promise<unknown>): void {
  const handle = getClientHandle(waypost, 'delayClientUntil')
  handle.urgentWork = Promise.allSettled([handle.urgentWork, work.then(() => sleep(0))])
}

export class ClientHandle implements ApplicationSide {
  /** What the application holds. Features see it only once the client is attached. */
  readonly api: ReadyWaypost
  readonly options: ClientOptions
  readonly shared: SharedResource<ClientEvents> = new SharedResource<ClientEvents>(
    'this Waypost',
    ['status', 'access', 'keychange', 'close'],
    () => {},
    this,
  )
  readonly scope = new OpenHandle(this.shared)
  /** The client's own channels, which belong to no room, and the transport of their messages. */
  readonly sender: ClientSender = new ClientSender(this)
  readonly channels: Channels<Contact> = new Channels(this.sender)
  readonly rooms = new Map<string, OpenRoom>()
  readonly features = new Map<string, OpenFeature>()
  client: WaypostClient | undefined
  /** In a page with `auth`, the latest attempt's request to the login handler. */
  loginRequest: FirstRequest | undefined
  /** Work that the user is waiting for, and that the start should not compete with. */
  urgentWork: Promise<unknown> = Promise.resolve()
  /** Documents set this, because `signOut()` cannot find such edits in the storage. */
  hasEditsInMemory?: () => boolean

  readonly #startClient: StartClient
  #starting: Promise<void> | undefined

  constructor(options: ClientOptions, startClient: StartClient) {
    this.options = options
    this.#startClient = startClient
    this.api = this.#createApi()
    clientHandles.set(this.api, this)
  }

  #createApi(): ReadyWaypost {
    const api = {
      id: undefined,
      userId: undefined,
      connectionId: undefined,
      room: (name: string, options?: RoomOptions<Fields>) => openRoom(this, name, options),
      channel: (name: string, options?: ChannelOptions<never>) => this.channels.open(name, options),
      block: async (peer: string, isBlocked = true) =>
        setBlockedAndSave(
          this.#readyClient ?? (await this.#waitForClient('block')),
          peer,
          isBlocked,
        ),
      signOut: (options?: SignOutOptions) => this.#signOut(options),
      status: () => this.#status,
    }

    // The generic methods and the ids, which `attach` sets, have narrower types for their callers.
    return this.scope.expose(api as object, this.options, (error) =>
      this.#close(error),
    ) as object as ReadyWaypost
  }

  get #status(): Status {
    if (this.client !== undefined) {
      return buildStatus(this.client)
    }

    const [edge = ''] = [this.options.edge].flat()
    const idle = { online: false, error: undefined, nat: undefined, unsent: 0 }
    return { ...idle, edge, transport: 'websocket', links: [], report: {} }
  }

  // ---- starting ---------------------------------------------------------------------------------

  get isIdle(): boolean {
    return this.#starting === undefined
  }

  /** Later calls do nothing. */
  start(): void {
    if (this.isIdle && !this.shared.closed.aborted) {
      this.#starting = this.#startClient(this).then((client) => this.#becomeReady(client))
      this.#starting.catch((error) => this.#close(error)).catch(report)
    }
  }

  /** Opens the features. `openBuiltIns` opens those that the application cannot leave out. */
  attach(client: WaypostClient, openBuiltIns: () => void): Promise<unknown> {
    const { id, connectionId } = client.parts.identity
    const openers = [...this.features.values()]
    Object.assign(this.api, { id, connectionId })
    this.client = client

    openBuiltIns()
    return Promise.all(openers.map((open) => open(this.api)))
  }

  #becomeReady({ closedError, parts: { edges } }: WaypostClient): void {
    if (closedError !== undefined) {
      throw closedError
    }

    const showState = () => {
      const isCutOff = edges.hasOutage && !edges.isOnline
      this.shared.setState(isCutOff ? 'offline' : 'online', edges.loadError, true)
    }

    edges.events.add('online', showState)
    edges.events.add('outage', showState)
    showState()
  }

  get #readyClient(): WaypostClient | undefined {
    return this.shared.isReady ? this.client : undefined
  }

  async #waitForClient(caller: string): Promise<WaypostClient> {
    await whenReady(this.api, caller)
    return this.client as WaypostClient
  }

  // ---- closing ----------------------------------------------------------------------------------

  async #signOut(options: SignOutOptions | undefined): Promise<void> {
    const client = this.#readyClient ?? (await this.#waitForClient('signOut'))
    await this.shared.closeOnPurpose(client.signOut(options))
  }

  /** A client that is ready closes us in the right order. One that is not is given up. */
  async #close(error: WaypostError | undefined): Promise<void> {
    if (this.shared.isReady) {
      return this.client?.close(error)
    }

    if (this.shared.state === 'closed') {
      return
    }

    // The start listens to our signal, and releases whatever it has acquired.
    this.onClosing(error)
    const saved = waitForDelays(this.scope)
    await Promise.allSettled([this.#starting, this.client?.close(), saved])

    this.onClosed(error)
    await saved
  }

  onClosing(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out' && this.options.onSignedOut !== undefined) {
      reportedErrors.add(error)
    }

    void this.shared.end(error)
  }

  onClosed(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out') {
      this.scope.listeners.add('close', () => this.options.onSignedOut?.(error))
    }

    this.scope.listeners.emit('close', error)
  }
}
