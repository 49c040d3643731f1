// A WebRTC connection with the three data channels of a link, built on node-datachannel. This uses
// the library's native API, because its browser polyfill (as of 0.33.4) cannot change ICE servers
// and makes an offer as soon as a channel exists.

import { SocketAddress } from 'node:net'
import type { DataChannel, IceServer as NativeServer, PeerConnection } from 'node-datachannel'
import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import {
  DATAGRAM_QUEUE_BYTES_MAX,
  UNSENT_BYTES_MAX,
} from '../../../protocol/features/node/limits.ts'
import { PREDICTED_PORTS } from '../../../protocol/features/node/port-prediction.ts'
import { DATA_CHANNELS } from '../../host/index.ts'
import { ipFamily, mayDial } from './local-addresses.ts'

export type RtcLibrary = typeof PeerConnection

interface RtcListener {
  onCandidate(candidate: string): void
  onOpen(): void
  onMessage(bytes: Uint8Array): void
  onClose(): void
  /** The library has refused a peer's candidate, or a message on an open channel. */
  onError(error: unknown): void
}

const CANDIDATE_LINES = /^a=(?:candidate:.*|end-of-candidates)\r?\n?/gm
/** Captures the scheme, host and port of a STUN or TURN server that speaks UDP. */
const UDP_SERVER = /^(stun|turn):([^:?]+)(?::(\d+))?(?:\?transport=udp)?$/
const STUN_PORT = 3_478

/**
 * Resolves to undefined if the optional package is not installed, or cannot be loaded, for example
 * because it has no binary for this system. The latter is passed to `onError`.
 */
export async function loadRtcLibrary(
  onError: (error: unknown) => void,
): Promise<RtcLibrary | undefined> {
  try {
    const library = await import('node-datachannel')
    return library.PeerConnection
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') {
      onError(error)
    }

    return undefined
  }
}

/** Maximum number of ICE candidates accepted from a peer in one attempt. The rest are ignored. */
const CANDIDATES_MAX = 32
/**
 * Maximum number of a peer's candidates with the same IP address. We cannot verify that the address
 * is the peer's, so a peer could use candidates to aim our connectivity checks at someone else. The
 * limit leaves room for the ports that a peer predicts for its NAT, and a few others.
 */
const CANDIDATES_PER_HOST_MAX = PREDICTED_PORTS + 4

/** Captures the candidate's host and port. */
const UDP_CANDIDATE = /^candidate:\S+ \d+ udp \d+ (\S+) (\d{1,5}) typ /i

export class RtcConnection {
  readonly #pc: PeerConnection
  readonly #listener: RtcListener
  readonly #channels = new Map<CarrierChannel, DataChannel>()
  /**
   * Candidates in both directions are held until the remote description is set. If the offerer sent
   * its candidates earlier, DTLS could start before the offerer knows the peer's fingerprint.
   */
  #ownCandidates: string[] = []
  /** Undefined until it is set. `mid` is the id of its media section. */
  #remoteDescription: { readonly mid: string } | undefined
  #state: 'connecting' | 'open' | 'closed' = 'connecting'
  /** The IP address of each admitted candidate. */
  readonly #addressByCandidate = new Map<string, string>()

  constructor(Connection: RtcLibrary, servers: readonly IceServer[], listener: RtcListener) {
    this.#listener = listener
    this.#pc = new Connection('waypost', {
      iceServers: servers.flatMap(toNativeServers),
      disableAutoNegotiation: true,
    })
    this.#pc.onLocalCandidate((line) => {
      this.#ownCandidates.push(line.replace(/^a=/, ''))
      this.#sendCandidates()
    })
    this.#pc.onStateChange((state) => {
      if (state !== 'new' && state !== 'connecting' && state !== 'connected') {
        this.#fail()
      }
    })

    // Reject unexpected channels, because the library would buffer their unread messages without
    // limit.
    this.#pc.onDataChannel((channel) => {
      channel.close()
      this.#fail()
    })

    for (const name of Object.keys(DATA_CHANNELS) as CarrierChannel[]) {
      this.#addChannel(name)
    }
  }

  get usesTurn(): boolean {
    const pair = this.#state === 'open' ? this.#pc.getSelectedCandidatePair() : null
    return [pair?.local.type, pair?.remote.type].some((type) => type?.startsWith('relay'))
  }

  /** Creates our session description, and returns its SDP without the ICE candidates. */
  createLocalDescription(type: 'offer' | 'answer'): string {
    this.#pc.setLocalDescription(type)
    return this.#pc.localDescription()?.sdp.replace(CANDIDATE_LINES, '') ?? ''
  }

  /** Starts ICE. Throws if the description is invalid. */
  setRemoteDescription(type: 'offer' | 'answer', sdp: string): void {
    const mediaSections = sdp.match(/^m=\w*/gm)?.join()
    if (mediaSections !== 'm=application') {
      throw new TypeError(
        'the SDP must contain exactly one data channel section, and no audio or video',
      )
    }

    // Candidates inside the SDP must pass the same checks as those that arrive later.
    for (const [, candidate = ''] of sdp.matchAll(/^a=(candidate:.*)/gm)) {
      this.#admitCandidate(candidate)
    }

    const mid = /^a=mid:(.*)/m.exec(sdp)?.[1] ?? '0'
    this.#pc.setRemoteDescription(sdp.replace(CANDIDATE_LINES, ''), type)
    this.#remoteDescription = { mid }

    for (const candidate of this.#addressByCandidate.keys()) {
      this.#applyCandidate(candidate, mid)
    }

    this.#sendCandidates()
  }

  /**
   * Adds a candidate of the peer if it is usable. It is held until the remote description is set.
   */
  addCandidate(candidate: string): void {
    const isAdmitted = this.#admitCandidate(candidate)
    if (isAdmitted && this.#remoteDescription !== undefined) {
      this.#applyCandidate(candidate, this.#remoteDescription.mid)
    }
  }

  send(name: CarrierChannel, bytes: Uint8Array): void {
    const channel = this.#channels.get(name)
    if (this.#state !== 'open' || channel === undefined) {
      return
    }

    // A peer that has stopped reading is disconnected. Long before that, we drop the messages of
    // the datagram channel, which is unreliable anyway.
    try {
      const unsentBytes = channel.bufferedAmount()
      const shouldDrop = name === 'datagram' && unsentBytes > DATAGRAM_QUEUE_BYTES_MAX
      if (unsentBytes > UNSENT_BYTES_MAX) {
        this.#fail()
      } else if (!shouldDrop) {
        channel.sendMessageBinary(bytes)
      }
    } catch (error) {
      // A channel can close just before we learn of it. The link then sends the message again.
      if (channel.isOpen()) {
        this.#listener.onError(error)
      }
    }
  }

  close(): void {
    if (this.#state === 'closed') {
      return
    }

    this.#state = 'closed'

    for (const channel of this.#channels.values()) {
      channel.close()
    }

    this.#pc.close()
  }

  #addChannel(name: CarrierChannel): void {
    const { ordered, ...init } = DATA_CHANNELS[name]
    const channel = this.#pc.createDataChannel(name, { ...init, unordered: !ordered })
    this.#channels.set(name, channel)
    channel.onOpen(() => this.#checkOpen())
    channel.onClosed(() => this.#fail())
    channel.onMessage((message) => {
      this.#checkOpen() // A message can arrive before another channel's `open` event.
      if (this.#state === 'open' && Buffer.isBuffer(message)) {
        this.#listener.onMessage(new Uint8Array(message.buffer, message.byteOffset, message.length))
      }
    })
  }

  #checkOpen(): void {
    if (this.#state !== 'connecting') {
      return
    }

    const channels = [...this.#channels.values()]
    if (channels.every((channel) => channel.isOpen())) {
      this.#state = 'open'
      this.#listener.onOpen()
    }
  }

  #fail(): void {
    if (this.#state === 'closed') {
      return
    }

    this.close()
    this.#listener.onClose()
  }

  /**
   * Each candidate makes us send packets to an address of the peer's choice. Returns false if it is
   * unusable, known, or over a limit.
   */
  #admitCandidate(candidate: string): boolean {
    // `mayDial` accepts only IP addresses, so it also rejects a browser's mDNS names. The browser's
    // connectivity checks reveal its address anyway.
    const [, host, port] = UDP_CANDIDATE.exec(candidate) ?? []
    if (host === undefined || !mayDial({ host, port: Number(port) })) {
      return false
    }

    if (
      this.#addressByCandidate.has(candidate) ||
      this.#addressByCandidate.size === CANDIDATES_MAX
    ) {
      return false
    }

    const address = canonicalHost(host)
    const atAddress = [...this.#addressByCandidate.values()].filter((known) => known === address)
    if (atAddress.length === CANDIDATES_PER_HOST_MAX) {
      return false
    }

    this.#addressByCandidate.set(candidate, address)
    return true
  }

  #applyCandidate(candidate: string, mid: string): void {
    try {
      if (this.#state !== 'closed') {
        this.#pc.addRemoteCandidate(candidate, mid)
      }
    } catch (error) {
      // The attempt goes on, because the other candidates may still work.
      this.#listener.onError(error)
    }
  }

  #sendCandidates(): void {
    if (this.#remoteDescription === undefined) {
      return
    }

    for (const candidate of this.#ownCandidates.splice(0)) {
      this.#listener.onCandidate(candidate)
    }
  }
}

/** The library reaches STUN and TURN servers by UDP only. */
function toNativeServers({ urls, username, credential }: IceServer): NativeServer[] {
  return [urls].flat().flatMap((url): NativeServer[] => {
    const [, scheme, hostname, port = STUN_PORT] = UDP_SERVER.exec(url) ?? []
    if (hostname === undefined) {
      return []
    }

    if (scheme === 'stun') {
      return [{ hostname, port: Number(port) }]
    }

    return username && credential
      ? [{ hostname, port: Number(port), username, password: credential, relayType: 'TurnUdp' }]
      : []
  })
}

/** An IP address has many spellings in IPv6 notation, which must all count as one address. */
function canonicalHost(host: string): string {
  const { address } = new SocketAddress({ address: host, family: ipFamily(host) })
  return address.replace(/^::ffff:(?=\d+\.)/, '')
}
