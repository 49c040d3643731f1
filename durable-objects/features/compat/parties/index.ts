// Applies the edge's limits to the sockets of an application's `partyserver` classes. The classes
// are patched in place, so the application does not have to change its exports. The objects run the
// same script as the Worker, so they use the patched classes too.
//
// A *party* is one such class. Each of its objects has a *guard*, the `CompatSockets` that tracks
// its sockets. `patchPartyClass` patches a class at startup. The first time that a patched method
// runs on an object, `installGuard` creates that object's guard and wraps its handlers.

import type { RevokedUser, SocketHolder } from '../../../../protocol/core/access/revocation.ts'
import {
  getSocketCaller,
  OBJECT_FULL_STATUS,
  type SocketCaller,
} from '../../../../protocol/core/access/socket-caller.ts'
import { DEFAULT_NETWORK } from '../../../../protocol/core/base/names.ts'
import { MIB } from '../../../../protocol/core/base/units.ts'
import {
  SIGNALING_LIMITS,
  type SocketLimits,
} from '../../../../protocol/core/edge/compat/limits.ts'
import {
  COMPAT_VERSION,
  CompatSockets,
  type CompatState,
} from '../../../core/compat/compat-sockets.ts'
import type { ObjectFeature } from '../../../core/feature.ts'
import type { SocketStore, Tags } from '../../../core/sockets/socket-store.ts'
import type { SocketSettings } from '../../../core/sockets/sockets.ts'
import { answerClose } from '../../../core/sockets/websocket.ts'

const PARTY_LIMITS: SocketLimits = {
  ...SIGNALING_LIMITS,
  frameLengthMax: MIB,
  // A game may send a message for every rendered frame.
  frames: { perSecond: 200, burst: 2_000 },
  bytes: { perSecond: MIB, burst: 8 * MIB },
  // A socket that exceeds a limit is closed. Dropping its messages silently would break the
  // application, which relies on receiving them all.
  dropsExcess: false,
  // There is no idle timeout, because partysocket sends no pings.
  silenceMs: Number.POSITIVE_INFINITY,
}

type Frame = ArrayBuffer | ArrayBufferView | Blob | string

/**
 * The parts of `Server` that are used here. The application brings its own version of partyserver,
 * which may differ from the one in our rooms.
 */
interface PartyObject extends SocketHolder {
  readonly ctx: DurableObjectState
  readonly env: SocketSettings
  getConnections(): Iterable<WebSocket>
  onConnect(connection: WebSocket, context: unknown): unknown
  onMessage(connection: WebSocket, frame: Frame): unknown
  onClose(connection: WebSocket, code: number, reason: string, wasClean: boolean): unknown
  onError(connection: WebSocket, error: unknown): unknown
  fetch(request: Request): Promise<Response>
}

interface PartyClass {
  readonly prototype: PartyObject
  /** An idle timeout cannot be set, because it would close healthy sockets that send no pings. */
  readonly socketLimits?: Partial<Omit<SocketLimits, 'silenceMs'>>
}

/** The methods other than `fetch` that can wake the object from hibernation or access a socket. */
const ENTRY_POINTS = [
  'webSocketMessage',
  'webSocketClose',
  'webSocketError',
  'alarm',
  'setName',
  'broadcast',
  'getConnection',
  'getConnections',
]

/** We keep no data of our own with an object's sockets. */
type PartyGuard = CompatSockets<never>

const guards = new WeakMap<PartyObject, PartyGuard>()
function frameLength(frame: Frame): number {
  if (typeof frame === 'string') {
    return frame.length
  }
  return frame instanceof Blob ? frame.size : frame.byteLength
}

/** Patches a class, so that each of its objects installs a guard before it touches a socket. */
function patchPartyClass(binding: string, { prototype, socketLimits }: PartyClass): void {
  const limits = { ...PARTY_LIMITS, ...socketLimits, silenceMs: PARTY_LIMITS.silenceMs }
  const ensureGuard = (object: PartyObject) =>
    guards.get(object) ?? installGuard(object, binding, limits)

  for (const name of ENTRY_POINTS) {
    const original = Reflect.get(prototype, name)
    Reflect.set(prototype, name, function (this: PartyObject, ...args: unknown[]) {
      ensureGuard(this)
      return original.apply(this, args)
    })
  }

  prototype.hasSocketsOf = function (userId: string) {
    return ensureGuard(this).hasSocketsOf(userId)
  }
  prototype.recheckSockets = function (user: RevokedUser) {
    return ensureGuard(this).recheckSockets(user)
  }

  const { fetch } = prototype
  prototype.fetch = async function (request) {
    const guard = ensureGuard(this)
    if (request.headers.has('Upgrade')) {
      const caller = getSocketCaller(request.url)
      guard.closeIfSettingsChanged(caller)

      if (!guard.hasRoomFor(caller)) {
        return new Response(null, { status: OBJECT_FULL_STATUS })
      }
    }

    return fetch.call(this, request)
  }
}

/** Creates an object's guard, and puts the object's existing and future sockets under it. */
function installGuard(object: PartyObject, binding: string, limits: SocketLimits): PartyGuard {
  const store = new PartyStore()
  const options = { binding, limits, store, network: DEFAULT_NETWORK }
  const guard: PartyGuard = new CompatSockets(object.ctx, object.env, options)

  // `getConnections` is patched to install a guard, so this one must be registered first.
  guards.set(object, guard)
  store.load(object.getConnections())

  // These sockets have survived hibernation. Their peers may have been banned in the meantime.
  for (const connection of [...guard.all.keys()]) {
    limitSends(guard, connection)
    void guard.bans.closeIfBanned(connection)
  }

  wrapHandlers(object, guard)
  return guard
}

/**
 * Wraps the handlers on the instance rather than on the prototype, because a class may define its
 * handlers as fields.
 */
function wrapHandlers(object: PartyObject, guard: PartyGuard): void {
  const { onConnect, onMessage, onClose, onError } = object

  object.onConnect = async (connection, context) => {
    guard.adopt(connection, getCallerFromUrl(connection))
    limitSends(guard, connection)

    try {
      await onConnect.call(object, connection, context)
    } catch (error) {
      // After an error, partyserver responds with a different socket, so no close event will follow
      // for this one.
      guard.remove(connection)
      throw error
    }
  }

  // `charge` closes the socket if it returns false.
  object.onMessage = (connection, frame) => {
    const isWithinLimits = guard.charge(connection, frameLength(frame))
    return isWithinLimits ? onMessage.call(object, connection, frame) : undefined
  }

  object.onClose = async (connection, code, reason, wasClean) => {
    try {
      await onClose.call(object, connection, code, reason, wasClean)
    } finally {
      guard.remove(connection)
      // partyserver 0.5.10 does not answer a close without a code, so the browser's `close()`
      // hangs.
      answerClose(connection, code, reason)
    }
  }

  object.onError = (connection, error) => {
    guard.remove(connection)
    return onError.call(object, connection, error)
  }
}

/**
 * Makes the application's sends count against the limit on unread bytes. A socket that exceeds it
 * is closed.
 */
function limitSends(guard: PartyGuard, connection: WebSocket): void {
  connection.send = (frame) => {
    if (guard.tryChargeSend(connection, frameLength(frame))) {
      WebSocket.prototype.send.call(connection, frame)
    }
  }
}

export const parties: ObjectFeature = {
  name: 'parties',
  configure(classes) {
    const classByBinding = classes as Readonly<Record<string, PartyClass>>
    for (const [binding, partyClass] of Object.entries(classByBinding)) {
      if (typeof partyClass?.prototype?.getConnections !== 'function') {
        throw new TypeError(
          `edge: parties.${binding} must be a class that extends Server of partyserver`,
        )
      }

      patchPartyClass(binding, partyClass)
    }
  },
}

/** A WebSocket as partyserver hands it out. */
interface Connection extends WebSocket {
  readonly uri: string | null
}

function getCallerFromUrl(socket: WebSocket): SocketCaller {
  const { uri } = socket as Connection
  return uri ? getSocketCaller(uri) : {}
}

/**
 * partyserver owns the real tags and attachments of its sockets, so `CompatSockets` keeps ours
 * here, in memory. After hibernation they are rebuilt from each socket's URL, to which the Worker
 * has added what it knows about the client.
 */
class PartyStore implements SocketStore {
  readonly #attachments = new Map<WebSocket, unknown>()
  readonly #tags = new WeakMap<WebSocket, Tags>()

  /** Adds the sockets that the object had when it woke. */
  load(sockets: Iterable<WebSocket>): void {
    for (const socket of sockets) {
      const state: CompatState<never> = {
        activeAtMs: Date.now(),
        tokenInfo: getCallerFromUrl(socket).tokenInfo,
      }
      this.#attachments.set(socket, state)
    }
  }

  list(): WebSocket[] {
    return [...this.#attachments.keys()]
  }

  listTagged(name: string, value: string | number): WebSocket[] {
    return this.list().filter((socket) => this.readTags(socket)[name] === value)
  }

  readTags(socket: WebSocket): Tags {
    let tags = this.#tags.get(socket)
    if (tags === undefined) {
      const { address, peer, payer, untilMs, settingsHash } = getCallerFromUrl(socket)
      tags = { address, peer, payer, untilMs, settingsHash, version: COMPAT_VERSION }
      this.#tags.set(socket, tags)
    }

    return tags
  }

  readAttachment(socket: WebSocket): unknown {
    return this.#attachments.get(socket) ?? null
  }

  writeAttachment(socket: WebSocket, attachment: unknown): void {
    this.#attachments.set(socket, attachment)
  }

  clearAttachment(socket: WebSocket): void {
    this.#attachments.delete(socket)
  }
}
