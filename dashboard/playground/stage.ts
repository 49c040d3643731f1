// The playground's devices, the users on them, and the state of the network between them.
// A device is a hidden iframe with its own clients, whose connections we can cut separately.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { describePeers } from '../monitoring/known-peers.ts'
import type { Device } from './device/main.ts'
import type { Frame } from './device/network.ts'
import type { User } from './device/user.ts'
import { loadVisit, type Visit } from './visit.ts'

/** What is cut: all direct connections, all connections to the edge, or all of Bob's. */
export type Outage = 'direct' | 'edge' | 'bob'

export interface TappedFrame extends Frame {
  readonly key: number
  readonly user: string
}

export const GUESTS = ['Cleo', 'Dev', 'Emi', 'Finn']
/** The user in a second tab. */
export const VISITOR = 'Gus'
/** The wiretap forgets its oldest frames beyond this number. */
const FRAMES_MAX = 500

export class Stage {
  // `open` sets these two before it hands out the stage.
  ada!: User
  bob!: User
  readonly visit: Visit
  readonly outages = new Set<Outage>()
  /** The latest frames between the two users and the edge, oldest first. */
  readonly frames: TappedFrame[] = []
  /** The hashes of the files that Ada has put into the DHT. experiments.ts adds them. */
  readonly files = new Set<string>()
  readonly #devices = new Map<string, Device>()
  readonly #signal: AbortSignal
  readonly #onChange: () => void
  /** Aborting it removes the guests' device. Undefined while there are no guests. */
  #guestsAbort: AbortController | undefined

  /** Resolves once both users are in the room. The signal removes all devices. */
  static async open(signal: AbortSignal, onChange: () => void): Promise<Stage> {
    const stage = new Stage(signal, onChange)
    const [ada, bob] = await Promise.all([stage.#openUser('Ada'), stage.#openUser('Bob')])

    ada.befriend(bob.waypost.id, bob.name)
    bob.befriend(ada.waypost.id, ada.name)
    return Object.assign(stage, { ada, bob })
  }

  private constructor(signal: AbortSignal, onChange: () => void) {
    this.visit = loadVisit()
    this.#signal = signal
    this.#onChange = onChange
  }

  cut(outage: Outage): void {
    this.outages.add(outage)
    this.#applyOutages()
  }

  restore(outage: Outage): void {
    this.outages.delete(outage)
    this.#applyOutages()
  }

  #applyOutages(): void {
    for (const [name, { network }] of this.#devices) {
      const isOffline = this.outages.has('bob') && name === 'Bob'
      network.setReach({
        edge: !this.outages.has('edge') && !isOffline,
        peers: !this.outages.has('direct') && !isOffline,
      })
    }

    this.#onChange()
  }

  get hasGuests(): boolean {
    return this.#guestsAbort !== undefined
  }

  /** The guests are separate clients, but share one device. */
  async addGuests(): Promise<void> {
    this.#guestsAbort = new AbortController()
    const signal = AbortSignal.any([this.#signal, this.#guestsAbort.signal])
    const device = await this.#addDevice('guests', signal)

    for (const name of GUESTS) {
      const id = await orAborted(device.joinAsGuest(name, this.visit), signal)
      describePeers({ [id]: { name } })
    }
  }

  removeGuests(): void {
    this.#guestsAbort?.abort()
    this.#guestsAbort = undefined
  }

  async #openUser(name: string): Promise<User> {
    const device = await this.#addDevice(name, this.#signal)

    device.network.onFrame = (frame) => {
      const lastKey = this.frames.at(-1)?.key ?? 0
      this.frames.push({ ...frame, user: name, key: lastKey + 1 })

      if (this.frames.length > FRAMES_MAX) {
        this.frames.shift()
      }

      this.#onChange()
    }

    return device.openUser({ name, visit: this.visit, onChange: this.#onChange })
  }

  async #addDevice(name: string, signal: AbortSignal): Promise<Device> {
    signal.addEventListener('abort', () => this.#devices.delete(name))
    const device = await openDevice(name, signal)

    this.#devices.set(name, device)
    this.#applyOutages()
    return device
  }
}

/** Returns the frames whose bytes contain the text. */
export function findFrames(frames: readonly TappedFrame[], text: string): TappedFrame[] {
  return frames.filter(({ bytes }) => new TextDecoder().decode(bytes).includes(text))
}

/** Joins Ada and Bob, who are in another tab, as a third user. */
export async function openVisitor(signal: AbortSignal, onChange: () => void): Promise<User> {
  const device = await openDevice(VISITOR, signal)
  return orAborted(device.openUser({ name: VISITOR, visit: loadVisit(), onChange }), signal)
}

/** The signal removes the device. To its clients, that is the same as a tab that is closed. */
function openDevice(name: string, signal: AbortSignal): Promise<Device> {
  signal.throwIfAborted()

  const iframe = document.createElement('iframe')
  iframe.name = name
  iframe.hidden = true
  signal.addEventListener('abort', () => iframe.remove())

  return orAborted(startDevice(iframe), signal)
}

/**
 * Adds a blank iframe to the page, and runs the device's script in it. `srcdoc` would be shorter,
 * but in such an iframe Firefox ESR 153 does not count WebSockets as `connect-src 'self'`
 * (2026-12-28).
 */
async function startDevice(iframe: HTMLIFrameElement): Promise<Device> {
  await new Promise((resolve) => {
    iframe.onload = resolve
    document.body.append(iframe)
  })

  const iframeWindow = iframe.contentWindow as Window & { device?: Device }
  const script = iframeWindow.document.createElement('script')
  script.type = 'module'
  script.src = new URL('playground-device.js', location.href).href
  await new Promise((resolve) => {
    script.onload = resolve
    script.onerror = resolve
    iframeWindow.document.head.append(script)
  })

  if (iframeWindow.device === undefined) {
    throw new Error(`${script.src} could not be loaded`)
  }

  return iframeWindow.device
}
