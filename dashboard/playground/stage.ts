// Everything that the playground's experiments act on: the two demo users, Ada and Bob, the guests
// who may join them, and the devices on which they all run.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { addKnownPeers } from '../monitoring/known-peers.ts'
import type { Device } from './device/main.ts'
import type { EdgeFrame } from './device/network.ts'
import type { User } from './device/user.ts'
import { openDevice } from './open-device.ts'
import { loadVisit, type Visit } from './visit.ts'

const DEVICE_SCRIPT = 'playground-device.js'

export const GUESTS = ['Cleo', 'Dev', 'Emi', 'Finn']
/** The user in a second tab. */
export const VISITOR = 'Gus'

export interface Stage {
  readonly visit: Visit
  readonly ada: User
  readonly bob: User
  readonly guests: Guests
  readonly devices: Devices
  readonly wiretap: Wiretap
}

/** Resolves once Ada and Bob are in the room. The signal removes all devices. */
export async function openStage(signal: AbortSignal, onChange: () => void): Promise<Stage> {
  const visit = loadVisit()
  const devices = new Devices(onChange)
  const wiretap = new Wiretap()

  async function openUser(name: string): Promise<User> {
    const device = await devices.add(name, signal)
    device.network.watchFrames((frame) => {
      wiretap.record(name, frame)
      onChange()
    })

    return device.openUser({ name, visit, onChange })
  }

  const [ada, bob] = await Promise.all([openUser('Ada'), openUser('Bob')])
  ada.befriend(bob.waypost.id, bob.name)
  bob.befriend(ada.waypost.id, ada.name)

  return { visit, ada, bob, guests: new Guests(devices, visit, signal), devices, wiretap }
}

/** Joins Ada and Bob, who are in another tab, as a third user. */
export async function openVisitor(signal: AbortSignal, onChange: () => void): Promise<User> {
  const device = await openDevice<Device>(DEVICE_SCRIPT, VISITOR, signal)
  return orAborted(device.openUser({ name: VISITOR, visit: loadVisit(), onChange }), signal)
}

/** The guests are separate clients, but share one device. */
class Guests {
  readonly #devices: Devices
  readonly #visit: Visit
  readonly #stageSignal: AbortSignal
  /** Aborting it removes their device. Undefined unless they are invited. */
  #invitation: AbortController | undefined

  constructor(devices: Devices, visit: Visit, stageSignal: AbortSignal) {
    this.#devices = devices
    this.#visit = visit
    this.#stageSignal = stageSignal
  }

  get areInvited(): boolean {
    return this.#invitation !== undefined
  }

  /** Resolves once all guests have joined the room. If one cannot, all are removed again. */
  async invite(): Promise<void> {
    this.remove()

    const invitation = new AbortController()
    this.#invitation = invitation

    try {
      await this.#join(AbortSignal.any([this.#stageSignal, invitation.signal]))
    } catch (error) {
      if (this.#invitation === invitation) {
        this.remove()
      }

      throw error
    }
  }

  async #join(signal: AbortSignal): Promise<void> {
    const device = await this.#devices.add('guests', signal)

    for (const name of GUESTS) {
      const id = await orAborted(device.joinAsGuest(name, this.#visit), signal)
      addKnownPeers({ [id]: { name } })
    }
  }

  remove(): void {
    this.#invitation?.abort()
    this.#invitation = undefined
  }
}

// ---- devices ------------------------------------------------------------------------------------

/** What is cut: all direct connections, all connections to the edge, or all of Bob's. */
export type Outage = 'direct' | 'edge' | 'bob'

class Devices {
  readonly #byName = new Map<string, Device>()
  readonly #outages = new Set<Outage>()
  readonly #onChange: () => void

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  get outages(): ReadonlySet<Outage> {
    return this.#outages
  }

  /** Opens a device, to which all current and later outages apply. The signal removes it. */
  async add(name: string, signal: AbortSignal): Promise<Device> {
    signal.addEventListener('abort', () => this.#byName.delete(name))
    const device = await openDevice<Device>(DEVICE_SCRIPT, name, signal)

    this.#byName.set(name, device)
    this.#applyOutages()
    return device
  }

  cut(outage: Outage): void {
    this.#outages.add(outage)
    this.#applyOutages()
  }

  restore(outage: Outage): void {
    this.#outages.delete(outage)
    this.#applyOutages()
  }

  #applyOutages(): void {
    for (const [name, { network }] of this.#byName) {
      const isOffline = this.#outages.has('bob') && name === 'Bob'
      network.setReach({
        edge: !this.#outages.has('edge') && !isOffline,
        peers: !this.#outages.has('direct') && !isOffline,
      })
    }

    this.#onChange()
  }
}

// ---- the wiretap --------------------------------------------------------------------------------
//
// It records the WebSocket frames between the users and the edge, so that a visitor can check that
// the edge cannot read them.

export interface TappedFrame extends EdgeFrame {
  readonly key: number
  readonly user: string
}

/** The oldest frames are forgotten beyond this number. */
const FRAMES_MAX = 500

class Wiretap {
  readonly #frames: TappedFrame[] = []
  #nextKey = 1

  /** The latest frames, oldest first. */
  get frames(): readonly TappedFrame[] {
    return this.#frames
  }

  record(user: string, frame: EdgeFrame): void {
    this.#frames.push({ ...frame, user, key: this.#nextKey++ })

    if (this.#frames.length > FRAMES_MAX) {
      this.#frames.shift()
    }
  }
}

/** Returns the frames whose bytes contain the text. */
export function findFrames(frames: readonly TappedFrame[], text: string): TappedFrame[] {
  return frames.filter(({ bytes }) => new TextDecoder().decode(bytes).includes(text))
}
