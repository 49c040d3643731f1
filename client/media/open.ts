// Sets up the feature `calls`, which carries the audio and video that applications share. It
// implements `addMedia`, and passes the peers' messages to `Calls` (calls.ts). index.ts loads this
// file on demand.

import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { enableConnections } from '../connections/index.ts'
import { checkOptions, getApplicationRoom, getFeatureHost, type Waypost } from '../core/index.ts'
import { distinctRecipients, extendCore, getRooms } from '../core/internals.ts'
import { Calls } from './calls.ts'

/** A stream's metadata is repeated in every offer and answer of a call, so it must be small. */
const METADATA_BYTES_MAX = 3_000

const hasWebRtc = () => typeof RTCPeerConnection === 'function'

export function open(waypost: Waypost): void {
  const host = getFeatureHost(waypost, 'media')
  let calls: Calls | undefined
  const getCalls = () => {
    calls ??= new Calls(host)
    return calls
  }

  extendCore(host, {
    addMedia(room, stream, options = {}) {
      checkOptions('addMedia', options, ['to', 'metadata'])
      const metadata = encodeMetadata(options.metadata)

      if (!hasWebRtc()) {
        throw new WaypostError('unsupported', 'this runtime has no RTCPeerConnection', {
          hint: 'Calls need a browser in which WebRTC is enabled.',
        })
      }

      const to = options.to === undefined ? undefined : distinctRecipients([options.to].flat())
      return getCalls().share({ room: getApplicationRoom(room, 'addMedia'), stream, to, metadata })
    },
    onListener: () => calls?.emitPendingEvents(),
    hasRealtimeTraffic: () => calls?.isActive === true,
  })

  if (!hasWebRtc()) {
    return
  }

  // The `connections` feature slows down bulk transfers, so that they do not delay a
  // call.
  enableConnections(waypost)

  getRooms(host).onMembersChange(() => calls?.updateCalls())
  host.peers.onMessage((from, bytes) => getCalls().receive(from, bytes))
  host.signal.addEventListener('abort', () => calls?.close(), { once: true })
}

function encodeMetadata(metadata: unknown): Uint8Array {
  const bytes = encodeCbor([metadata], 'metadata')
  if (bytes.length > METADATA_BYTES_MAX) {
    throw new RangeError(`addMedia: metadata must have at most ${METADATA_BYTES_MAX} bytes`)
  }

  return bytes
}
