// A fake RTCPeerConnection. Two instances connect when each has the other's description and the
// direct path between their pages works. While that path is cut, ordered channels hold their data
// back and unordered channels lose it. The connection then reports `disconnected` and later
// `failed`, as ICE does.

import { Bandwidth, type Page, Pipe } from './network.ts'
import { currentRealm } from './realm.ts'

/** Time after the peer's last response at which Chromium changes the connection state. */
const DISCONNECTED_AFTER_MS = 5_000
const FAILED_AFTER_MS = 15_000

interface Description {
  readonly type: string
  readonly sdp: string
}

/**
 * All connections in the current schedule. A session description refers to its connection by index.
 */
let all: FakePeerConnection[] = []

export function resetPeerConnections(): void {
  all = []
}

export function createdPeerConnections(page: Page): number {
  return all.filter((each) => each.page === page).length
}

export function openPeerConnections(page: Page): readonly FakePeerConnection[] {
  return all.filter((each) => each.page === page && each.connectionState !== 'closed')
}

/** Makes a page's connections detect that the peer has stopped responding. */
export function directPathDisturbed(page: Page): void {
  for (const connection of openPeerConnections(page)) {
    connection.watch()
    connection.peer?.watch()
  }
}

class FakeDataChannel {
  readyState = 'connecting'
  readonly bufferedAmount = 0
  readonly isOrdered: boolean
  onopen: (() => void) | undefined
  onclose: (() => void) | undefined
  onmessage: ((event: { readonly data: ArrayBufferLike }) => void) | undefined
  readonly send: (bytes: Uint8Array) => void

  constructor(isOrdered: boolean, send: (bytes: Uint8Array) => void) {
    this.isOrdered = isOrdered
    this.send = send
  }
}

export class FakePeerConnection {
  readonly page = currentRealm() as Page
  peer: FakePeerConnection | undefined
  connectionState = 'new'
  iceServers: unknown
  localDescription: Description | null = null
  remoteDescription: Description | null = null
  onicecandidate: ((event: { readonly candidate: object | null }) => void) | undefined
  onconnectionstatechange: (() => void) | undefined
  readonly #index = all.push(this) - 1
  readonly #world = this.page.stage.world
  readonly #channels = new Map<string, FakeDataChannel>()
  readonly #bandwidth = new Bandwidth()
  #isCutForGood = false
  #openedAtMs = Number.POSITIVE_INFINITY
  #silentSinceMs: number | undefined

  createDataChannel(label: string, { ordered = true } = {}): FakeDataChannel {
    const pipe = new Pipe(this.#world, () => this.#blockedUntilMs)
    const channel = new FakeDataChannel(ordered, (bytes) => {
      const peer = this.peer as FakePeerConnection
      this.page.directMessages++
      peer.page.directMessages++

      const data = bytes.slice().buffer
      const arrive = () => peer.page.run(() => peer.#received(label, data))

      if (this.#isCutForGood) {
        return
      }

      if (ordered) {
        pipe.send(this.#transmit(bytes.length) + this.#latencyMs(), arrive)
      } else if (this.#blockedUntilMs <= this.#world.nowMs) {
        this.#world.after(this.#latencyMs(), arrive)
      }
    })

    this.#channels.set(label, channel)
    return channel
  }

  async setLocalDescription(): Promise<void> {
    this.localDescription = this.#describe(this.remoteDescription ? 'answer' : 'offer')
    const candidate = { candidate: 'candidate:1 1 udp 1 192.0.2.1 9 typ host' }
    for (const found of [candidate, null]) {
      this.page.after(2, () => this.#isClosed || this.onicecandidate?.({ candidate: found }))
    }
  }

  async setRemoteDescription(description: Description): Promise<void> {
    this.remoteDescription = description
    this.peer = all[Number(/^o=(\d+)/m.exec(description.sdp)?.[1])]

    if (description.type === 'answer') {
      this.#world.after(3 * this.#latencyMs(), () => this.#connect())
    }
  }

  async addIceCandidate(): Promise<void> {}

  setConfiguration({ iceServers }: { readonly iceServers?: unknown }): void {
    this.iceServers = iceServers
  }

  getConfiguration(): object {
    return {}
  }

  async getStats(): Promise<Map<string, object>> {
    return new Map()
  }

  /**
   * Closes the connection, and discards any buffered data. The peer is notified only if the direct
   * path works.
   */
  close(): void {
    if (this.#isClosed) {
      return
    }

    const { peer } = this
    this.connectionState = 'closed'

    for (const channel of this.#channels.values()) {
      channel.readyState = 'closed'
    }

    if (peer === undefined || this.#openedAtMs > this.#world.nowMs) {
      return
    }

    this.page.stage.log?.(this.page.name, `  closes its direct connection to ${peer.page.name}`)

    if (this.#isCutForGood || this.#cutUntilMs > this.#world.nowMs) {
      peer.watch()
    } else {
      peer.page.after(this.#latencyMs(), () => peer.#setChannels('closed'))
    }
  }

  /** Drops everything from now on in both directions, while the pages' other connections work. */
  cutForGood(): void {
    this.#isCutForGood = true
    ;(this.peer as FakePeerConnection).#isCutForGood = true
  }

  /** Updates the connection state once a second until the peer responds again. */
  watch(): void {
    if (this.#silentSinceMs !== undefined || this.#openedAtMs > this.#world.nowMs) {
      return
    }

    const sinceMs = this.#world.nowMs
    this.#silentSinceMs = sinceMs

    const check = () => {
      if (this.#isClosed) {
        return
      }

      if (this.#blockedUntilMs <= this.#world.nowMs && !this.#isPeerGone) {
        this.#silentSinceMs = undefined
        return this.#setState('connected')
      }

      const silentMs = this.#world.nowMs - sinceMs
      if (silentMs >= DISCONNECTED_AFTER_MS) {
        this.#setState(silentMs < FAILED_AFTER_MS ? 'disconnected' : 'failed')
      }

      this.page.after(1_000, check)
    }

    this.page.after(1_000, check)
  }

  get #isClosed(): boolean {
    return this.connectionState === 'closed'
  }

  get #isPeerGone(): boolean {
    return this.peer === undefined || this.peer.#isClosed || this.peer.page.isDead
  }

  get #cutUntilMs(): number {
    return this.page.directCutUntilMs.get(this.peer?.page as Page) ?? 0
  }

  get #blockedUntilMs(): number {
    return Math.max(this.#cutUntilMs, this.peer?.page.wakesAtMs ?? 0)
  }

  /** Returns how long it takes until these bytes have left. */
  #transmit(bytes: number): number {
    this.#bandwidth.bytesPerSecond = this.page.connectionBytesPerSecond
    const limits = [this.#bandwidth, this.page.directUplink]
    return Math.max(...limits.map((limit) => limit.transmit(bytes, this.#world.nowMs)))
  }

  #latencyMs(): number {
    return (this.page.latencyMs() + (this.peer?.page.latencyMs() ?? 0)) >> 2
  }

  #describe(type: string): Description {
    return { type, sdp: `o=${this.#index}\r\nm=application\r\n` }
  }

  #connect(): void {
    const { peer } = this
    if (this.#isClosed || this.page.isDead || this.#isPeerGone || peer?.peer !== this) {
      return
    }

    const untilMs = Math.max(this.#blockedUntilMs, this.page.wakesAtMs)
    if (untilMs > this.#world.nowMs) {
      this.#world.at(untilMs + 100, () => this.#connect())
      return
    }

    this.page.stage.count('direct connections')
    this.page.stage.log?.(this.page.name, `  is connected directly to ${peer.page.name}`)

    for (const end of [this, peer]) {
      end.#openedAtMs = this.#world.nowMs
      end.page.after(0, () => {
        end.#setState('connected')
        end.#setChannels('open')
      })
    }
  }

  #setState(state: string): void {
    if (this.#isClosed || this.connectionState === state) {
      return
    }

    this.connectionState = state
    this.onconnectionstatechange?.()
  }

  #setChannels(state: 'open' | 'closed'): void {
    for (const channel of this.#channels.values()) {
      if (this.#isClosed) {
        return
      }

      channel.readyState = state

      if (state === 'open') {
        channel.onopen?.()
      } else {
        channel.onclose?.()
      }
    }
  }

  #received(label: string, data: ArrayBufferLike): void {
    const channel = this.#channels.get(label)
    if (channel?.readyState !== 'open') {
      return
    }

    this.page.receivedAtMs = this.#world.nowMs
    channel.onmessage?.({ data })
  }
}
