// A peer that provides content, and answers requests for its blocks with any bytes that a test
// chooses.

import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import type { ByteStream } from '../../../client/index.ts'
import { createWantReader, encodeBlockHead } from '../../../protocol/dht/block-exchange/frames.ts'
import { type DhtPeer, openPeer } from '../clients.ts'

/** Returns the answer to a request, or undefined for no answer. */
export type ForgeAnswer = () => Uint8Array | undefined

export interface HostileProvider extends DhtPeer {
  readonly asked: () => number
}

/** Opens a peer that joins the room, advertises the CID, and answers block requests with `lie`. */
export async function liar(
  url: string,
  room: string,
  cid: string,
  lie: ForgeAnswer,
): Promise<HostileProvider> {
  let asked = 0
  const peer = await openPeer(url)
  const host = getFeatureHost(peer.waypost, 'dht')
  const { onStream } = host.peers
  const serve = async ({ readable, writable }: ByteStream) => {
    const [wants, writer] = [createWantReader(), writable.getWriter()]
    for await (const bytes of readable) {
      const frames = wants(bytes)
      if (typeof frames === 'string') {
        throw new Error(frames)
      }

      for (const _ of frames) {
        asked++
        const answer = lie()
        if (answer !== undefined) {
          await writer.write(answer)
        }
      }
    }
  }

  // Take over the stream handler, because the peer's real DHT would otherwise answer these streams
  // correctly once it loads.
  Object.assign(host.peers, {
    onStream: () => onStream((stream) => void serve(stream).catch(() => {})),
  })
  await peer.waypost.room(room).ready
  await peer.dht.provide(cid)

  return { ...peer, asked: () => asked }
}

export function wrongBlock(length = 1_000): Uint8Array {
  return new Uint8Array([...encodeBlockHead(length), ...new Uint8Array(length).fill(7)])
}
