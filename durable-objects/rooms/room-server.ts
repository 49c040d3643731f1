// PartyKit's `Server`, adapted to a room that anyone may open. It accepts the room's sockets, keeps
// their state across hibernation, and passes their events to `onJoin` and `onRelay`. It is to
// a room what ../core/sockets/socket-object.ts is to the other objects: every event of a socket
// enters here, so this is where ended leases are closed and failures are reported.
//
// The workarounds here are for partyserver 0.5.10, and the tests of the signaling room check them.

import { type Connection, type ConnectionContext, Server } from 'partyserver'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { RevokedUser } from '../../protocol/core/access/revocation.ts'
import { fromBase64url } from '../../protocol/core/base/formats/encoding.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { CLOSE_ABNORMAL } from '../../protocol/core/wire/frame-registry.ts'
import { type JoinFrame, tryDecode } from '../../protocol/core/wire/frames.ts'
import { JOIN_HEADER } from '../../protocol/rooms/upgrade-headers.ts'
import { type TimedAnswer, timeCall } from '../core/edge-object.ts'
import type { Refusal } from '../core/feature.ts'
import { SocketFailures } from '../core/report-failure.ts'
import type { LeasedSockets } from '../core/sockets/leased-sockets.ts'
import { encodeTags, PlatformStore, type Tags } from '../core/sockets/socket-store.ts'
import type { SocketSettings } from '../core/sockets/sockets.ts'
import { BAD_REQUEST, refuseOtherRouter, SocketRequest } from '../core/sockets/upgrade.ts'
import { refuseNewerFormat } from '../core/storage-format.ts'
import { tracedFetch } from '../core/tracing.ts'
import type { Connection as MemberConnection } from './connections.ts'

/** partyserver writes the object's name to this key, unless it finds it there already. */
const NAME_KEY = '__ps_name'

/**
 * partyserver never sees a client's own URL. It would let the client choose its connection's id,
 * and would store the URL with the socket and read it again for every message.
 */
const SOCKET_URL = 'http://room/'

/** A socket that partyserver is accepting. */
interface PendingSocket {
  readonly tags: Tags
  connection?: Connection
}

export abstract class RoomServer<Settings extends SocketSettings & ServiceEnv> extends Server<
  Settings & Cloudflare.Env
> {
  static override options = { hibernate: true }
  protected abstract readonly sockets: LeasedSockets<MemberConnection>
  protected readonly socketStore: PlatformStore = new ConnectionStore(this.ctx, this)
  readonly #failures = new SocketFailures(this.ctx, this.env, () => 'SignalingRoom')
  readonly #pending = new WeakMap<Request, PendingSocket>()

  constructor(ctx: DurableObjectState, env: Settings & Cloudflare.Env) {
    super(ctx, env)
    refuseNewerFormat(ctx.storage)

    // Nothing would ever delete the name, so every room that was opened once would keep a database.
    const { storage, id } = ctx
    const get = storage.get.bind(storage)
    Object.assign(storage, { get: async (key: string) => (key === NAME_KEY ? id.name : get(key)) })
  }

  // ---- sockets ----------------------------------------------------------------------------------

  /** Called unless the peer is banned. */
  protected abstract onJoin(join: JoinFrame, request: SocketRequest): Promise<Response>

  protected abstract onRelay(from: MemberConnection, message: ArrayBuffer | string): void

  protected abstract onTimeout(): Promise<void>

  /** Responds to a client that is turned away before its socket is accepted. */
  protected abstract refuse(request: SocketRequest, refusal: Refusal): Response

  /** Only the Worker calls this, after it has authenticated the client. */
  override async fetch(request: Request): Promise<Response> {
    return (
      refuseOtherRouter(request) ??
      tracedFetch(this.ctx, this.env, 'SignalingRoom', request, () =>
        this.#handleUpgrade(new SocketRequest(request)),
      )
    )
  }

  async #handleUpgrade(request: SocketRequest): Promise<Response> {
    this.sockets.closeExpired()

    const join = parseJoinHeader(request.headers)
    if (join === undefined) {
      return this.refuse(request, BAD_REQUEST)
    }

    const ban = await this.sockets.bans.policy.checkPeer(join.peer)
    return ban === undefined ? this.onJoin(join, request) : this.refuse(request, ban)
  }

  /** Resolves to both ends of a new socket. The object receives no other event in the meantime. */
  protected async acceptSocket(tags: Tags): Promise<{ server: WebSocket; client: WebSocket }> {
    const request = new Request(SOCKET_URL, { headers: { Upgrade: 'websocket' } })
    const pending: PendingSocket = { tags }
    this.#pending.set(request, pending)

    const { webSocket } = await super.fetch(request)

    // After an error, partyserver responds with another socket, on which it has sent a stack trace.
    if (pending.connection === undefined || webSocket === null) {
      throw new Error('partyserver could not accept a socket, and has logged the cause')
    }

    return { server: pending.connection, client: webSocket }
  }

  override getConnectionTags(_connection: Connection, { request }: ConnectionContext): string[] {
    return encodeTags(this.#getPending(request).tags)
  }

  override onConnect(connection: Connection, { request }: ConnectionContext): void {
    this.#getPending(request).connection = connection
  }

  #getPending(request: Request): PendingSocket {
    return this.#pending.get(request) as PendingSocket
  }

  override onMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> | void {
    return this.#failures.watch(this.sockets.tagsOf(socket), () => {
      this.sockets.closeExpired()

      const connection = this.sockets.getState(socket)
      return connection && this.onRelay(connection, message)
    })
  }

  override onClose(socket: WebSocket, code: number, reason: string): void {
    this.sockets.handleClose(socket, code, reason)
  }

  override onAlarm(): Promise<void> {
    this.sockets.closeExpired()
    return this.onTimeout()
  }

  /** partyserver ignores the error of a lost connection, but the other members must learn of it. */
  override webSocketError(socket: WebSocket): Promise<void> {
    return this.webSocketClose(socket, CLOSE_ABNORMAL, '', false)
  }

  // ---- the calls that every object with sockets answers (see `SocketObject`) --------------------

  async renewLease(id: string, lease: Lease): Promise<boolean> {
    return (await this.sockets.renew(id, lease)) !== 'revoked'
  }

  hasSocketsOf(userId: string): boolean {
    return this.sockets.hasSocketsOf(userId)
  }

  recheckSockets(user: RevokedUser): boolean {
    return this.sockets.recheckSockets(user)
  }

  timed(method: string, args: readonly unknown[]): Promise<TimedAnswer> {
    return timeCall(this, method, args)
  }

  /** Called when a peer that has joined here is banned. Resolves to false if it has failed. */
  refreshBans(): Promise<boolean> {
    return this.sockets.bans.policy.refresh()
  }
}

function parseJoinHeader(headers: Headers): JoinFrame | undefined {
  const bytes = fromBase64url(headers.get(JOIN_HEADER) ?? '')
  const frame = bytes && tryDecode(bytes)
  return frame?.kind === 'join' ? frame : undefined
}

/**
 * Keeps each attachment as the state of a connection. `listTagged` still asks the platform, because
 * partyserver hides the sockets that are closing, and those count against their address too.
 */
class ConnectionStore extends PlatformStore {
  readonly #server: Pick<Server, 'getConnections'>

  constructor(ctx: DurableObjectState, server: Pick<Server, 'getConnections'>) {
    super(ctx)
    this.#server = server
  }

  override list(): WebSocket[] {
    return [...this.#server.getConnections()]
  }

  /** After hibernation, a socket has no `state` until partyserver has handed it out. */
  override readAttachment(connection: Connection): unknown {
    return connection.state ?? null
  }

  override writeAttachment(connection: Connection, attachment: unknown): void {
    connection.setState(attachment)
  }

  override clearAttachment(connection: Connection): void {
    connection.setState(null)
  }
}
