// The entry point of an agent, which is a child Node process that runs these functions at its
// parent's request. See agent.ts.

import { createSocket } from 'node:dgram'
import { setTimeout as sleep } from 'node:timers/promises'
import { type DataChannel, PeerConnection } from 'node-datachannel'
import type { ReadyWaypost } from '../../../client/index.ts'
import { findPeers, nodeStatus } from '../../../client/node.ts'
import { type Load, overtake } from '../../nat/overtaking.ts'
import { connectInNode, type NodeOptions } from '../../support/clients/node-client.ts'
import { installClock, jump } from '../../support/time/jumping-clock.ts'

const CHUNK = new Uint8Array(65_536)

let waypost: ReadyWaypost
let bare: { readonly pc: PeerConnection; readonly channel: DataChannel }
/** Resolves to the time between the first and the last received byte, in milliseconds. */
let arrival = Promise.withResolvers<number>()

function counter(bytes: number): (length: number) => void {
  let [left, beganMs] = [bytes, 0]
  arrival = Promise.withResolvers()
  return (length) => {
    beganMs ||= performance.now()
    left -= length

    if (left <= 0) {
      arrival.resolve(performance.now() - beganMs)
    }
  }
}

async function poll<Value>(read: () => Value, timeoutMs: number): Promise<Value> {
  for (const endMs = performance.now() + timeoutMs; !read() && performance.now() < endMs;) {
    await sleep(10)
  }

  return read()
}

export const calls = {
  installClock,
  jump,
  async connect(edge: string, options: NodeOptions = {}) {
    waypost = await connectInNode(edge, options)
    waypost.channel('chat').on('message', () => {})
    return waypost.id
  },
  join: async (room: string) =>
    void (await waypost.room(room).ready).channel('chat').on('message', () => {}),
  say: async (to: string, room?: string) =>
    (await (room ? await waypost.room(room).ready : waypost).channel('chat').send('hello', { to }))
      .via,
  /**
   * Resolves to the link's transport as soon as the link is direct, or to `relay` after the
   * timeout.
   */
  async transport(timeoutMs: number) {
    const isDirect = await poll(() => waypost.status().links[0]?.via === 'direct', timeoutMs)
    return (isDirect && nodeStatus(waypost).connections[0]?.transport) || 'relay'
  },
  async find(name: string) {
    const finder = findPeers(waypost, name)
    return poll(() => finder.peers[0]?.id, 20_000)
  },
  async mapping(renewals: number) {
    const read = () => nodeStatus(waypost).mapping
    const isDone = (mapping = read()) =>
      mapping?.state === 'mapped' ? mapping.renewals >= renewals : mapping?.state === 'failed'
    await poll(isDone, 20_000)

    return read()
  },
  overtake: async (room: string, load: Load) => overtake(await waypost.room(room).ready, load),
  close: () => waypost.close(),

  /** Resolves to what the client has detected about its NAT. */
  nat: async () => ({
    type: await poll(() => waypost.status().nat, 10_000),
    step: nodeStatus(waypost).portStep,
  }),

  /**
   * Opens new UDP flows at a steady rate, as other devices in the network would. Each flow uses up
   * one of the NAT's ports.
   */
  makeNoise(host: string, flowsPerSecond: number) {
    const socket = createSocket('udp4')
    let flows = 0
    setInterval(
      () => socket.send('noise', 10_000 + (flows++ % 50_000), host),
      1_000 / flowsPerSecond,
    )
  },

  async expectStream(room: string, bytes: number) {
    const count = counter(bytes)
    ;(await waypost.room(room).ready).channel('bytes').on('stream', async ({ readable }) => {
      for await (const chunk of readable) {
        count(chunk.length)
      }
    })
  },
  async sendStream(room: string, to: string, bytes: number) {
    const writer = (
      await (await waypost.room(room).ready).channel('bytes').open({ to })
    ).writable.getWriter()

    for (let sent = 0; sent < bytes; sent += CHUNK.length) {
      await writer.write(CHUNK)
    }

    await writer.close()
  },
  arrived: () => arrival.promise,

  /**
   * Uses node-datachannel directly, as a baseline. Resolves to an offer, or to the answer to the
   * given offer.
   */
  async bareDescribe(bytes: number, offer?: string) {
    const pc = new PeerConnection('bare', { iceServers: [], disableAutoNegotiation: true })
    bare = { pc, channel: pc.createDataChannel('bare', { negotiated: true, id: 0 }) }

    const count = counter(bytes)
    bare.channel.onMessage((message) => count((message as Buffer).length))

    if (offer !== undefined) {
      pc.setRemoteDescription(offer, 'offer')
    }

    pc.setLocalDescription(offer === undefined ? 'offer' : 'answer')
    await poll(() => pc.gatheringState() === 'complete', 5_000)

    const sdp = pc.localDescription()?.sdp ?? ''
    return sdp
  },
  bareAccept: (answer: string) => bare.pc.setRemoteDescription(answer, 'answer'),
  async bareSend(bytes: number) {
    const { channel } = bare
    await poll(() => channel.isOpen(), 20_000)

    let drained = () => {}
    channel.setBufferedAmountLowThreshold(262_144)
    channel.onBufferedAmountLow(() => drained())

    for (let sent = 0; sent < bytes; sent += CHUNK.length) {
      if (channel.bufferedAmount() > 1_048_576) {
        await new Promise<void>((resolve) => (drained = resolve))
      }

      channel.sendMessageBinary(CHUNK)
    }
  },
  bareClose: () => bare.pc.close(),
}

process.on('message', async ([id, name, args]: [number, keyof typeof calls, unknown[]]) => {
  try {
    process.send?.([id, await Reflect.apply(calls[name], undefined, args)])
  } catch (error) {
    process.send?.([id, undefined, String(error)])
  }
})
process.on('disconnect', () => process.exit())
