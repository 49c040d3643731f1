// The accomplice's page, which performs a man-in-the-middle attack on WebRTC. Mallory answers each
// member's offer and sends her own offer to the other member, so that both end up connected to her.
// She records their messages and forwards them.

import type { SignalFrame } from '../../../protocol/core/wire/frames.ts'
import type { Diverted } from './orders.ts'

type Description = Extract<SignalFrame, { kind: 'offer' | 'answer' }>

const CHANNELS: readonly RTCDataChannelInit[] = [
  { negotiated: true, id: 0, ordered: true },
  { negotiated: true, id: 1, ordered: true },
  { negotiated: true, id: 2, ordered: false, maxRetransmits: 2 },
]
/** How long Mallory waits for the other member's offer before sending her own. */
const WAIT_MS = 300

export interface Overheard {
  /** Number of connections whose channels all opened, by member. */
  readonly opened: Record<string, number>
  /** All forwarded messages, as Latin-1 text. */
  readonly messages: string[]
}

declare global {
  var overheard: Overheard
}

/** Mallory's connection to one member, in which she impersonates the other. */
class Leg {
  readonly connection: number
  readonly pc = new RTCPeerConnection()
  readonly channels: readonly RTCDataChannel[]
  offerRound: number | undefined
  #candidates: string[] = []

  constructor(
    connection: number,
    member: string,
    onData: (channel: number, data: ArrayBuffer) => void,
  ) {
    this.connection = connection
    this.channels = CHANNELS.map((init, i) => {
      const channel = this.pc.createDataChannel(`${i}`, init)
      channel.binaryType = 'arraybuffer'
      channel.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
        overheard.messages.push(new TextDecoder('latin1').decode(data))
        onData(i, data)
      }
      channel.onopen = () => {
        if (this.channels.some(({ readyState }) => readyState !== 'open')) {
          return
        }

        if (this.pc.sctp?.transport.state !== 'connected') {
          return
        }

        overheard.opened[member] = (overheard.opened[member] ?? 0) + 1
      }

      return channel
    })
  }

  async setRemoteDescription(type: 'offer' | 'answer', sdp: string): Promise<void> {
    await this.pc.setRemoteDescription({ type, sdp })
    await this.addCandidates([])
  }

  async addCandidates(candidates: readonly string[]): Promise<void> {
    this.#candidates.push(...candidates)

    if (this.pc.remoteDescription === null) {
      return
    }

    for (const candidate of this.#candidates.splice(0)) {
      await this.pc.addIceCandidate({ candidate, sdpMLineIndex: 0 }).catch(() => {})
    }
  }

  /** Returns a description with all ICE candidates. */
  async createDescription(type: 'offer' | 'answer'): Promise<string> {
    const gathered = new Promise<void>((resolve) => {
      this.pc.onicegatheringstatechange = () => {
        if (this.pc.iceGatheringState === 'complete') {
          resolve()
        }
      }
    })

    const description =
      type === 'offer' ? await this.pc.createOffer() : await this.pc.createAnswer()
    await this.pc.setLocalDescription(description)

    if (this.pc.iceGatheringState !== 'complete') {
      await gathered
    }

    return this.pc.localDescription?.sdp ?? ''
  }
}

class Mallory {
  readonly #edge: WebSocket
  /** Keyed by the member at the other end. */
  readonly #legs = new Map<string, Leg>()

  constructor(edge: WebSocket) {
    this.#edge = edge
    edge.onmessage = ({ data }: MessageEvent<string>) =>
      void this.#onSignal(JSON.parse(data) as Diverted)
  }

  async #onSignal({ from, to, frame }: Diverted): Promise<void> {
    const leg = this.#legs.get(from)
    switch (frame.kind) {
      case 'offer':
        if (leg?.connection === frame.connection && leg.offerRound === frame.round) {
          return
        }
        return this.#onOffer(from, to, frame)
      case 'answer':
        if (leg?.connection !== frame.connection || leg.pc.signalingState !== 'have-local-offer') {
          return
        }
        return leg.setRemoteDescription('answer', frame.sdp)
      case 'candidates':
        return leg?.connection === frame.connection
          ? leg.addCandidates(frame.candidates)
          : undefined
      case 'decline':
        return
    }
  }

  async #onOffer(from: string, to: string, offer: Description): Promise<void> {
    const leg = this.#newLeg(from, to, offer.connection)
    leg.offerRound = offer.round

    const { connection, round } = offer
    await leg.setRemoteDescription('offer', offer.sdp)

    const sdp = await leg.createDescription('answer')
    this.#send({ from: to, to: from, frame: { kind: 'answer', connection, round, sdp } })
    await new Promise((resolve) => setTimeout(resolve, WAIT_MS))

    const other = this.#legs.get(to)?.pc.connectionState
    if (other === undefined || other === 'failed' || other === 'closed') {
      await this.#offer(to, from, connection)
    }
  }

  async #offer(to: string, as: string, connection: number): Promise<void> {
    const sdp = await this.#newLeg(to, as, connection).createDescription('offer')
    this.#send({ from: as, to, frame: { kind: 'offer', connection, round: 1, sdp } })
  }

  #newLeg(member: string, other: string, connection: number): Leg {
    this.#legs.get(member)?.pc.close()
    const leg = new Leg(connection, member, (channel, data) => {
      const onward = this.#legs.get(other)?.channels[channel]
      if (onward?.readyState === 'open') {
        onward.send(data)
      }
    })

    // When one member closes its connection, close the other one too.
    leg.channels[0]?.addEventListener('close', () => {
      if (this.#legs.get(member) !== leg) {
        return
      }

      this.#legs.delete(member)
      leg.pc.close()
      this.#legs.get(other)?.pc.close()
      this.#legs.delete(other)
    })

    this.#legs.set(member, leg)
    return leg
  }

  #send(diverted: Diverted): void {
    this.#edge.send(JSON.stringify(diverted))
  }
}

export function conspire(url: string): Promise<void> {
  globalThis.overheard = { opened: {}, messages: [] }
  return new Promise((resolve, reject) => {
    const edge = new WebSocket(url)
    new Mallory(edge)
    edge.onopen = () => resolve()
    edge.onerror = () => reject(new Error('the accomplice could not connect to the malicious edge'))
  })
}
