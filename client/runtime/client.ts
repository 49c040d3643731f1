// The client behind the object that `createClient()` returns. It owns the identity, the edges and
// the channels that belong to no room. It describes everything in `status()`, and closes it in
// order. Rooms and links belong to its peering (peering.ts), and features to their registry.
//
// It exists at once, and collects the application's listeners, channels, rooms and features. It is
// *attached* once it has its identity, and the features open then, so that none can miss a message.
// It is *ready* once a stored identity has also been checked. Only then do rooms join, and the
// application's calls go ahead.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy, sleep } from '../../protocol/core/base/promises.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import { isMessageOrRequest } from '../../protocol/core/channels/messages.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import type {
  BaseWaypost,
  ChannelOptions,
  ClientEvents,
  ClientOptions,
  Contact,
  ReadyBaseWaypost,
  SignOutOptions,
  Status,
  Via,
} from '../core/api.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import {
  OpenHandle,
  reportedErrors,
  SharedResource,
  waitForDelays,
  whenReady,
} from '../core/base/handles.ts'
import { report } from '../core/base/listeners.ts'
import { oncePerMicrotask } from '../core/base/machine-runner.ts'
import type { ClientReport, LinkStatus } from '../core/base/status-report.ts'
import { Channels } from '../core/channels/channels.ts'
import type { StreamHandler } from '../core/channels/client-streams.ts'
import {
  mayUseClientChannels,
  NO_ROOM,
  type ReceivedMessage,
  readMessage,
  rejectAndCount,
} from '../core/channels/messages.ts'
import type { MessageLog } from '../core/channels/owner.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import {
  type Auth,
  type FirstRequest,
  sendFirstRequestOfPage,
} from '../core/login/login-request.ts'
import type { PeerStream } from '../core/streams/stream.ts'
import { setBlockedAndSave } from './blocked-peers.ts'
import { ClientSender, throwUnreachable } from './client-sender.ts'
import type { Peering } from './peering.ts'

/** Switches a feature on. If it returns a promise at the client's start, `ready` waits for that. */
type OpenFeature = (waypost: ReadyBaseWaypost) => unknown

/** Opens the client's parts, passes them to `attach`, and resolves when the client is ready. */
type StartClient = (client: Client) => Promise<unknown>

/** What a client has from the moment that it is attached. */
interface Attachment {
  readonly parts: ClientParts
  readonly api: ReadyBaseWaypost
  /** Does its work only once, however often it is called. */
  startVerifying(): Promise<void>
}

const clients = new WeakMap<object, Client>()

/** Returns the client that the application has passed to `caller`, whatever its stage. */
export function getClientEarly(waypost: BaseWaypost, caller: string): Client {
  const client = clients.get(waypost)
  if (client === undefined) {
    throw new TypeError(`${caller}: the first argument must be a client, from createClient()`)
  }

  return client
}

/** Returns the client behind an object that `createClient()` has returned, once it is attached. */
export function getClient(waypost: object): Client {
  const client = clients.get(waypost)
  return client?.isAttached ? client : throwNotReady()
}

function throwNotReady(): never {
  throw new TypeError('expected a client that is ready, as from `await createClient(…).ready`')
}

/**
 * Calls `open` once for this client and feature: when the client starts, or now if it has.
 *
 * @example
 * export const enableGreetings = (waypost: BaseWaypost) =>
 *   enableFeature(waypost, 'greeter', openGreeter)
 */
export function enableFeature(waypost: BaseWaypost, feature: string, open: OpenFeature): void {
  const client = getClientEarly(waypost, feature)
  if (client.enabledFeatures.has(feature)) {
    return
  }

  client.enabledFeatures.set(feature, open)
  if (client.isAttached && !client.isClosed) {
    open(client.attachedApi)
  }
}

/**
 * Makes the client's start wait for this work, and for the application to use its result, because
 * deriving the keys would block the page's thread. The work must not wait for the client or the
 * network.
 */
export function delayClientUntil(waypost: BaseWaypost, work: Promise<unknown>): void {
  getClientEarly(waypost, 'delayClientUntil').addUrgentWork(work)
}

export class Client {
  /** What the application holds. */
  readonly api: BaseWaypost
  readonly options: ClientOptions
  readonly shared: SharedResource<ClientEvents> = new SharedResource<ClientEvents>(
    'this Waypost',
    ['status', 'access', 'keychange', 'close'],
    () => {},
    this,
  )
  readonly scope = new OpenHandle(this.shared)
  readonly listeners = this.scope.listeners
  /** The client's own channels, which belong to no room, and the transport of their messages. */
  readonly sender: ClientSender = new ClientSender(this)
  readonly channels: Channels<Contact> = new Channels(this.sender)
  readonly enabledFeatures = new Map<string, OpenFeature>()
  readonly drops = new DropCounts()
  /** The peers that the application has blocked. We ignore their messages and offers. */
  readonly blocked = new Set<string>()
  /** The features that receive streams, by the streams' label. */
  readonly streamHandlers = new Map<string, StreamHandler>()
  /** Documents add one, because `signOut()` cannot find edits that exist only in memory. */
  readonly unsavedEditChecks = new Set<() => boolean>()

  readonly #startClient: StartClient
  #starting: Promise<void> | undefined
  #urgentWork: Promise<unknown> = Promise.resolve()
  #loginRequest: FirstRequest | undefined
  #attachment: Attachment | undefined
  #closedError: WaypostError | undefined

  // A page loads the code of these three only if it needs them, so their creators are passed in.
  #peering: Peering | undefined
  #features: ClientFeatures | undefined
  #messageLog: MessageLog | undefined

  constructor(options: ClientOptions, startClient: StartClient) {
    this.options = options
    this.#startClient = startClient
    this.api = this.#createApi()
    clients.set(this.api, this)
  }

  #createApi(): BaseWaypost {
    const members = {
      id: undefined,
      userId: undefined,
      connectionId: undefined,
      channel: (name: string, options?: ChannelOptions<never>) => this.channels.open(name, options),
      block: (peer: string, isBlocked = true) =>
        this.#whenReady('block', () => setBlockedAndSave(this, peer, isBlocked)),
      signOut: (options?: SignOutOptions) =>
        this.#whenReady('signOut', () => this.shared.closeOnPurpose(this.#signOut(options))),
      status: () => buildStatus(this),
    }

    // `channel` and `ready` have narrower types for the application than we can prove here.
    const api: object = this.scope.expose(members, this.options, (error) =>
      this.#closeOrGiveUp(error),
    )
    return api as BaseWaypost
  }

  /** The identity, the cryptography and the edges. Throws until the client is attached. */
  get parts(): ClientParts {
    return (this.#attachment ?? throwNotReady()).parts
  }

  /** The same object as `api`, for features. Throws until the client is attached. */
  get attachedApi(): ReadyBaseWaypost {
    return (this.#attachment ?? throwNotReady()).api
  }

  /** Undefined until something needs a room or a link. */
  get peering(): Peering | undefined {
    return this.#peering
  }

  ensurePeering(create: () => Peering): Peering {
    this.#peering ??= create()
    return this.#peering
  }

  /** Undefined until the first feature opens. */
  get features(): ClientFeatures | undefined {
    return this.#features
  }

  /** The registry of features calls this once. */
  addFeatures(features: ClientFeatures): void {
    this.#features = features
  }

  /** Undefined without the option `debug`. */
  get messageLog(): MessageLog | undefined {
    return this.#messageLog
  }

  logMessages(log: MessageLog): void {
    this.#messageLog = log
  }

  /** What new calls fail with after closing. It is `closed` only if no failure is to blame. */
  get closedError(): WaypostError | undefined {
    return this.#closedError
  }

  get isClosed(): boolean {
    return this.#closedError !== undefined
  }

  /** Number of the application's reliable messages and posts that have not been delivered yet. */
  get unsent(): number {
    const { messageRouter, countPosts } = this.features?.extensions ?? {}
    let count = this.channels.unsent + (messageRouter?.unsent ?? 0) + (countPosts?.() ?? 0)
    for (const room of this.#peering?.rooms.values() ?? []) {
      count += room.channels.unsent
    }

    return count
  }

  /** Counts a discarded message for `status()`. */
  readonly dropped = (reason: DropReason): void => this.drops.count(reason)

  /** Emits `status` once after a batch of changes. */
  readonly statusChanged = oncePerMicrotask(() => {
    if (this.listeners.has('status')) {
      this.listeners.emit('status', buildStatus(this))
    }
  })

  // ---- starting ---------------------------------------------------------------------------------

  get isIdle(): boolean {
    return this.#starting === undefined
  }

  get isAttached(): boolean {
    return this.#attachment !== undefined
  }

  /** Later calls do nothing. */
  start(): void {
    if (this.isIdle && !this.shared.closed.aborted) {
      this.#starting = this.#startClient(this).then(() => this.#becomeReady())
      this.#starting.catch((error) => this.#closeOrGiveUp(error)).catch(report)
    }
  }

  /** Work that the user is waiting for, and that the start should not compete with. */
  get urgentWork(): Promise<unknown> {
    return this.#urgentWork
  }

  addUrgentWork(work: Promise<unknown>): void {
    this.#urgentWork = Promise.allSettled([this.#urgentWork, work.then(() => sleep(0))])
  }

  /** In a page with `auth`, the latest attempt's request to the login handler. */
  get loginRequest(): FirstRequest | undefined {
    return this.#loginRequest
  }

  beginLogin(auth: Auth, options: ClientOptions): void {
    this.#loginRequest = sendFirstRequestOfPage(auth, options, this.listOpenRooms)
  }

  readonly listOpenRooms = (): string[] => [...(this.#peering?.rooms.keys() ?? [])]

  /**
   * The core imports no feature, so the caller supplies `loadUserChecks`. It downloads and starts
   * the code that verifies which key belongs to which user.
   */
  attach(parts: ClientParts, loadUserChecks: () => Promise<void>): void {
    const { id, connectionId } = parts.identity
    const api = Object.assign(this.api, { id, connectionId })
    const startVerifying = lazy(async () => {
      await loadUserChecks()
      this.features?.verifyAllMembers()
    })

    this.#attachment = { parts, api, startVerifying }
    parts.edges.events.add('online', this.statusChanged)
    parts.edges.events.add('clientRefused', (error) => this.close(error))

    if (parts.tokens) {
      parts.tokens.onChange = this.statusChanged
    }
  }

  /** Makes sure that the keys of other users are checked from now on. */
  startVerifying(): void {
    this.#attachment
      ?.startVerifying()
      .catch(this.parts.failures.reporter('loading the checks of users'))
  }

  #becomeReady(): void {
    if (this.closedError) {
      throw this.closedError
    }

    const { edges } = this.parts
    const showState = () => {
      const isCutOff = edges.hasOutage && !edges.isOnline
      this.shared.setState(isCutOff ? 'offline' : 'online', edges.loadError, true)
    }

    edges.events.add('online', showState)
    edges.events.add('outage', showState)
    showState()
  }

  /** A client that is ready makes the call synchronously. */
  async #whenReady(caller: string, call: () => Promise<void>): Promise<void> {
    if (!this.shared.isReady) {
      await whenReady(this.api, caller)
    }

    await call()
  }

  // ---- the client's own channels ----------------------------------------------------------------

  /**
   * Returns the link to a peer whose id the application has passed to the method `methodName`.
   * Throws if we cannot send to that id. `getHint` returns advice about a malformed one.
   */
  findRecipient(
    id: string,
    methodName: string,
    getHint?: (id: string) => string,
  ): PeerLink | undefined {
    const { edges, identity } = this.parts

    // The edges close last, so features can still send while they save their work.
    edges.client.closed?.throwIfAborted()

    checkPeerId(id, getHint)
    if (id === identity.id) {
      throw new WaypostError('not-allowed', `${methodName}: a peer cannot send to itself`, {
        hint: 'Name another peer in `to`.',
      })
    }

    return this.#peering?.links.findByPeer(id)
  }

  async openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#peering?.openStream(endpoint) ?? throwUnreachable(endpoint)
  }

  /** Decodes a message and checks its sender. If either fails, rejects it and returns undefined. */
  decodeOrReject(
    from: Endpoint,
    bytes: Uint8Array,
    via: Via,
    handling: Handling,
  ): ReceivedMessage | undefined {
    if (this.blocked.has(from.id)) {
      rejectAndCount(this, { handling }, 'unwanted')
      return
    }

    const message = readMessage(from, bytes, via, handling)
    if (message === undefined) {
      rejectAndCount(this, { handling }, 'invalid')
      return
    }

    if (isForClientChannel(message) && !mayUseClientChannels(from)) {
      rejectAndCount(this, message, 'not-allowed')
      return
    }

    return message
  }

  /** Receives a message for one of our channels that has arrived over a link. */
  receiveOnChannel(message: ReceivedMessage, data: Uint8Array): void {
    const { id, access } = message.endpoint
    const from = { id, userId: access?.userId }
    const deliver = () => this.channels.receive({ ...message, from })

    // If a feature supplies a router, that sees each message and request first.
    const router = this.features?.extensions.messageRouter
    if (router !== undefined && isMessageOrRequest(message)) {
      router.receive({ ...message, from, data }, deliver)
    } else {
      deliver()
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  #signOut(options: SignOutOptions | undefined): Promise<void> {
    const { lifecycle } = this.parts
    if (lifecycle !== undefined) {
      return lifecycle.signOut(this, options)
    }

    // An ephemeral identity has nothing stored, so closing the client is enough. That rejects only
    // if a feature has lost unsaved work, which the caller accepts with `discardUnsent`.
    return this.close().catch((error) => {
      if (!options?.discardUnsent) {
        throw error
      }
    })
  }

  /**
   * Closes the client. It waits up to a second for our last messages to be delivered before it
   * leaves each room.
   */
  async close(reason?: WaypostError): Promise<void> {
    if (this.isClosed) {
      return
    }

    // If the user has to log in again, `explain` replaces the reason with the error `signed-out`.
    const error = this.parts.login?.explain(reason) ?? reason

    this.#closedError = error ?? new WaypostError('closed', 'this Waypost is closed')
    this.parts.failures.close()

    this.features?.abort(error)

    // If we close during our start, the application gets the error with which that fails instead.
    const { isReady } = this.shared

    const leaving = this.#peering?.leaveAll(error)
    if (isReady) {
      this.#closeHandles(error)
    }

    await leaving

    // `saved` rejects if a feature cannot save its work. We must still release everything, so we
    // only wait for it here, and throw its error on the last line.
    const saved = [this.features?.close(), waitForDelays(this.api)]
    await Promise.allSettled(saved)

    this.parts.edges.close()
    this.channels.close(this.#closedError)
    this.#peering?.links.close(error)

    await this.#releaseIdentity(error)

    if (isReady) {
      this.#emitClose(error)
    }

    await Promise.all(saved)
  }

  /** Closes a client that is ready, and otherwise gives up its start. */
  async #closeOrGiveUp(error: WaypostError | undefined): Promise<void> {
    if (this.shared.isReady) {
      return this.close(error)
    }

    if (this.shared.state === 'closed') {
      return
    }

    // The start listens to our signal, and releases whatever it has acquired.
    this.#closeHandles(error)
    const saved = waitForDelays(this.scope)
    await Promise.allSettled([this.#starting, this.isAttached && this.close(), saved])

    this.#emitClose(error)
    await saved
  }

  #closeHandles(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out' && this.options.onSignedOut !== undefined) {
      reportedErrors.add(error)
    }

    void this.shared.end(error)
  }

  #emitClose(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out') {
      this.listeners.add('close', () => this.options.onSignedOut?.(error))
    }

    this.listeners.emit('close', error)
  }

  /**
   * If `release` is told that the edge has refused the identity, it marks that as outdated. The
   * next client then derives a new identity, which inherits the stored data.
   */
  #releaseIdentity(error: WaypostError | undefined): Promise<void> {
    // A conflict for an identity that already has a user means that another user has signed in.
    // That user must not inherit the data, so we do not pass the error to `release`.
    const isOtherUser = error?.code === 'identity-conflict' && Boolean(this.api.userId)
    return this.parts.release(isOtherUser ? undefined : error)
  }
}

export function isForClientChannel(message: ReceivedMessage): boolean {
  return message.room === NO_ROOM && isMessageOrRequest(message)
}

// ---- the status ---------------------------------------------------------------------------------

/** Returns a few fields for applications, and in `report` the details for a bug report. */
function buildStatus(client: Client): Status {
  if (!client.isAttached) {
    const [edge = ''] = [client.options.edge].flat()
    const idle = { online: false, error: undefined, nat: undefined, unsent: 0 }
    return { ...idle, edge, transport: 'websocket', links: [], report: {} }
  }

  const report = buildReport(client)
  return {
    online: client.parts.edges.isOnline,
    error: client.parts.tokens?.loginError,
    edge: report.edge,
    transport: client.parts.edges.current.tunnel ? 'http' : 'websocket',
    nat: client.features?.extensions.probes?.nat,
    unsent: client.unsent,
    links: report.links.map(summarizeLink),
    report,
  }
}

/** Fields without a value are left out. */
function summarizeLink(link: LinkStatus): Status['links'][number] {
  const { peer, connectionId, via, direct } = link
  const roundTripMs = via && link.roundTripMs[via]

  return {
    peer,
    connectionId,
    ...(via !== undefined && { via }),
    ...(roundTripMs !== undefined && { roundTripMs }),
    ...('reason' in direct && { notDirect: direct.reason }),
  }
}

function buildReport(client: Client): ClientReport {
  const { parts, peering, features, drops } = client
  const { identity, edges, network, suite } = parts
  return {
    version: VERSION,
    id: identity.id,
    edge: edges.current.url.href,
    edges: edges.status,
    network,
    ...(peering?.report ?? { turn: undefined, rooms: [], links: [] }),
    ...features?.status,
    crypto: suite.status,
    failures: parts.failures.counts,
    drops: drops.all(),
  }
}
