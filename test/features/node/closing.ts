// The program of the long run `node --exit`. It opens pairs of WebRTC connections, and closes both
// ends of each at almost the same moment. The process must then exit by itself.
//
// Until version 0.34, node-datachannel never released a channel that we closed while the peer's
// close was arriving. That happened to about one pair in a thousand.

import { PeerConnection } from 'node-datachannel'
import { RtcConnection } from '../../../client/features/node/rtc-connection.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'

const PAIRS_AT_ONCE = 8
/** The second end closes up to this much later. The first one's close takes about as long. */
const GAP_MS_MAX = 1
const OPEN_TIMEOUT_MS = 30_000
const EXIT_TIMEOUT_MS = 20_000

/** Creates one end of a pair. `other` returns the end that gets its candidates. */
function createEnd(other: () => RtcConnection) {
  const opened = Promise.withResolvers<void>()
  const connection = new RtcConnection(PeerConnection, [], {
    onCandidate: (candidate) => other().addCandidate(candidate),
    onOpen: opened.resolve,
    onMessage() {},
    onClose: () => opened.reject(new Error('a connection closed before it had opened')),
    onError: opened.reject,
  })

  return { connection, opened: opened.promise }
}

async function openAndClosePair(): Promise<void> {
  const ada = createEnd((): RtcConnection => bob.connection)
  const bob = createEnd((): RtcConnection => ada.connection)
  bob.connection.setRemoteDescription('offer', ada.connection.createLocalDescription('offer'))
  ada.connection.setRemoteDescription('answer', bob.connection.createLocalDescription('answer'))
  await withDeadline(Promise.all([ada.opened, bob.opened]), OPEN_TIMEOUT_MS)

  ada.connection.close()

  // Block, because a timer would let Bob hear of Ada's close before he makes his own.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Math.random() * GAP_MS_MAX)
  bob.connection.close()
}

let pairsLeft = Number(process.argv[2])

async function openAndClosePairs(): Promise<void> {
  while (pairsLeft-- > 0) {
    await openAndClosePair()
  }
}

await Promise.all(Array.from({ length: PAIRS_AT_ONCE }, openAndClosePairs))

setTimeout(() => {
  throw new Error('the process still runs, although all connections are closed')
}, EXIT_TIMEOUT_MS).unref()
