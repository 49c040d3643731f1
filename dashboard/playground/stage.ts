// Everything that the playground's experiments act on: the two demo users, Ada and Bob, the guests
// who may join them, and the devices on which they all run.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { addKnownPeers } from '../monitoring/known-peers.ts'
import type { User } from './device/user.ts'
import { Devices, openDevice } from './devices.ts'
import { loadVisit, type Visit } from './visit.ts'
import { Wiretap } from './wiretap.ts'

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
  const device = await openDevice(VISITOR, signal)
  return orAborted(device.openUser({ name: VISITOR, visit: loadVisit(), onChange }), signal)
}

/** The guests are separate clients, but share one device. */
export class Guests {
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
