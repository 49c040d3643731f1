// Implements `openCall()`, and passes the peers' messages to `Calls` (calls.ts).

import type { DeclaredPresence, Fields } from '../../../protocol/core/base/declarations.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import {
  type BaseWaypost,
  checkOptions,
  distinctRecipients,
  enableFeature,
  getAppRoom,
  getFeatureHost,
  getOpenHandle,
  getRoomAccess,
  getRooms,
  OpenHandle,
  oncePer,
  type Room,
  SharedResource,
} from '../../host/index.ts'
import { enableConnections, yieldToCalls } from '../connections/index.ts'
import type { CallEvents, RoomCall, ShareOptions } from './api.ts'
import type { CallStatus } from './call.ts'
import { getCallHandles } from './call-streams.ts'
import { Calls } from './calls.ts'
import { SignalSender } from './signal-sender.ts'

export type { CallBlockedReason, CallEvents, RoomCall, ShareOptions } from './api.ts'

declare module '../../host/index.ts' {
  interface FeatureStatus {
    /** Undefined until the application has opened a call. */
    readonly media?: readonly CallStatus[]
  }
}

/** A stream's metadata is repeated in every offer and answer of a call, so it must be small. */
const METADATA_BYTES_MAX = 3_000

const hasWebRtc = () => typeof RTCPeerConnection === 'function'

const getCalls = oncePer((waypost: BaseWaypost) => new Calls(getFeatureHost(waypost, 'media')))

/**
 * Opens a room's audio and video, and returns its handle at once. It closes with the room. Files
 * and streams yield to a call.
 *
 * @example
 * const call = openCall(waypost.room('standup'))
 * call.share(await navigator.mediaDevices.getUserMedia({ audio: true }))
 */
export function openCall<Presence extends object = DeclaredPresence>(
  room: Room<Presence>,
): RoomCall<Presence> {
  const { waypost, name, shared } = getAppRoom(room, 'openCall')
  if (hasWebRtc()) {
    // This slows down bulk transfers, so that they do not delay a call.
    enableConnections(waypost)
    enableFeature(waypost, 'calls', answerCalls)
  }

  const title = `the call in '${name}'`
  const resource = new SharedResource<CallEvents<Fields>>(
    title,
    ['stream', 'blocked'],
    () => {},
    shared.client,
  )
  const handle = new OpenHandle(resource)
  handle.onListener = () => resource.isReady && hasWebRtc() && getCalls(waypost).emitPendingEvents()

  getCallHandles(waypost).set(handle, name)
  handle.addCleanup(() => getCallHandles(waypost).delete(handle))

  const call = handle.expose({
    share: (stream: MediaStream, options: ShareOptions = {}) =>
      share(room as Room, handle, stream, options),
  })

  getOpenHandle(room, 'openCall').follow(handle.signal, ({ state, error, isReady }) =>
    resource.setState(state, error, isReady),
  )

  return call as RoomCall<Fields> as RoomCall<Presence>
}

function share(
  room: Room,
  handle: OpenHandle<CallEvents<Fields>>,
  stream: MediaStream,
  options: ShareOptions,
): () => void {
  handle.signal.throwIfAborted()
  checkOptions('share', options, ['to', 'metadata'])
  const metadata = encodeMetadata(options.metadata)
  const to = options.to === undefined ? undefined : distinctRecipients([options.to].flat())

  if (!hasWebRtc()) {
    throw new WaypostError('unsupported', 'this runtime has no RTCPeerConnection', {
      hint: 'Calls need a browser in which WebRTC is enabled.',
    })
  }

  if (typeof stream?.getTracks !== 'function') {
    throw new TypeError('share: the first argument must be a MediaStream')
  }

  const stopped = new AbortController()
  let stopSharing: (() => void) | undefined

  handle.follow(stopped.signal, ({ isReady }) => {
    if (isReady && stopSharing === undefined) {
      const access = getRoomAccess(room, 'share')
      stopSharing = getCalls(access.waypost).share({ room: access, stream, to, metadata })
    }
  })

  return handle.addCleanup(() => {
    stopped.abort()
    stopSharing?.()
  })
}

function answerCalls(waypost: BaseWaypost): void {
  const host = getFeatureHost(waypost, 'media')
  const calls = getCalls(waypost)
  const rooms = getRooms(host)

  yieldToCalls(waypost, () => calls.isActive)
  rooms.onMembersChange(() => calls.updateCalls())
  host.peers.onMessage((from, bytes) => calls.receive(from, bytes))
  host.signal.addEventListener('abort', () => calls.close(), { once: true })

  // An offer that came before now is lost. An empty message asks the member to repeat it. One that
  // we have no link to has not sent any.
  for (const member of new Set(rooms.all.flatMap(({ members }) => members))) {
    new SignalSender(member, host).send(NO_BYTES)
  }
}

function encodeMetadata(metadata: unknown): Uint8Array {
  const bytes = encodeCbor([metadata], 'metadata')
  if (bytes.length > METADATA_BYTES_MAX) {
    throw new RangeError(`share: metadata must have at most ${METADATA_BYTES_MAX} bytes`)
  }

  return bytes
}
