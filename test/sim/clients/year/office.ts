// The team's people, devices and documents, and what happens to them on each working day.
//
// People work in squads of five. Each squad edits a board, and everyone reads a handbook that only
// one person writes. A day has two shifts, so some mail finds its recipient online and some waits.

import type { Random } from '../../random.ts'
import { DAY, HOUR, SECOND, type Team } from '../team.ts'
import { BUSY_MS, type Habits, type Ledgers, type Person, Workplace } from './workplace.ts'

const SQUAD_SIZE = 5
const SHIFTS_AT_MS = [9 * HOUR, 15 * HOUR]
/** The time that a session leaves for edits and receipts to be sent. */
const QUIET_MS = 12 * SECOND
const HOLIDAY_DAYS = [14, 21, 40]
const DRAWER_DAYS = [40, 100]

const INCIDENTS = [
  'holiday',
  'device left in a drawer',
  'lost device',
  'eviction',
  'eviction in an open tab',
  'crash',
  'day without a network',
  'closed database connection',
  'edge restart',
] as const
export type Incident = (typeof INCIDENTS)[number]

export interface DayPlan {
  readonly day: number
  /** Decides what people write. Without it, every device is opened, but nobody writes. */
  readonly work?: Random
  /** If this is set, each shift has an incident, and everyone is back from it by that day. */
  readonly calmFromDay?: number | undefined
}

export interface Inventory {
  /** The size of the Yjs states of all documents, and of those that an average user has. */
  readonly contentBytes: number
  readonly contentBytesPerUser: number
  /** The devices that get mail. This includes wiped ones that nobody has removed or replaced. */
  readonly listedDevices: number
}

export class Office {
  readonly workplaces: Workplace[] = []
  readonly #team: Team
  readonly #laptops: Workplace[] = []
  readonly #random: Random
  #incidents = 0

  constructor(team: Team, size: number, ledgers: Ledgers) {
    this.#team = team
    this.#random = team.world.random('incidents')

    const userId = (number: number) => `user${(number + size) % size}`
    for (let number = 0; number < size; number++) {
      const contacts = [-2, -1, 1, 2].map((distance) => userId(number + distance))
      const person: Person = { userId: userId(number), contacts, documentUrls: [] }
      const add = (name: string, habits: Habits) => {
        const workplace = new Workplace(person, team.device(person.userId, name), habits, ledgers)
        this.workplaces.push(workplace)
        return workplace
      }

      this.#laptops.push(
        add('laptop', {
          afterwards: number % SQUAD_SIZE < 4 ? 'sleeps' : 'closes',
          isVeteran: number % SQUAD_SIZE === 0,
          joinsRoom: number < 3,
        }),
      )

      if (number % SQUAD_SIZE === 0) {
        add('phone', { afterwards: 'closes' })
      }

      if (number === 1) {
        add('private window', { afterwards: 'forgets' })
      }
    }
  }

  /** Enrols everyone, and shares the documents. */
  async setUp(): Promise<void> {
    for (const laptop of this.#laptops) {
      await laptop.open()
    }

    await this.#share('handbook', this.#laptops, 'read')

    for (let first = 0; first < this.#laptops.length; first += SQUAD_SIZE) {
      await this.#share('board', this.#laptops.slice(first, first + SQUAD_SIZE), 'write')
    }

    await this.#team.advance(QUIET_MS)

    for (const laptop of this.#laptops) {
      laptop.close()
    }
  }

  async playDay(plan: DayPlan): Promise<void> {
    const { day } = plan
    const { world } = this.#team

    for (const [shift, atMs] of SHIFTS_AT_MS.entries()) {
      const startMs = day * DAY + atMs
      const members = this.workplaces.filter((_, at) => at % SHIFTS_AT_MS.length === shift)
      const present = members.filter(({ unusedUntilDay }) => day >= unusedUntilDay)

      await this.#team.advance(startMs - world.passedMs)
      await this.#playSession(present, plan)
    }
  }

  /** Counts what the team has. Every laptop must be available. */
  async takeInventory(): Promise<Inventory> {
    const { sdk } = this.#team
    const sizes = new Map<string, number>()
    let bytesOfAllCopies = 0
    let listedDevices = 0

    await this.#arrive(this.#laptops)

    for (const laptop of this.#laptops) {
      const tab = await laptop.open()
      const devices = await tab.run(sdk.listDevices)
      listedDevices += devices.filter(({ replacedAt }) => replacedAt === undefined).length

      for (const { id, doc } of laptop.documents) {
        const { length } = sdk.Y.encodeStateAsUpdate(doc)
        sizes.set(id, length)
        bytesOfAllCopies += length
      }
    }

    await this.#team.advance(QUIET_MS)

    for (const laptop of this.#laptops) {
      this.#leave(laptop)
    }

    return {
      contentBytes: [...sizes.values()].reduce((total, bytes) => total + bytes),
      contentBytesPerUser: Math.round(bytesOfAllCopies / this.#laptops.length),
      listedDevices,
    }
  }

  async #share(name: string, members: readonly Workplace[], role: 'read' | 'write') {
    const [owner, ...others] = members
    await owner?.tab?.run(async (waypost) => {
      const document = await this.#team.sdk.openPrivateDocument(waypost, name).ready
      for (const { person } of others) {
        await document.members.add({ userId: person.userId }, role)
      }

      for (const { person } of members) {
        person.documentUrls.push(document.url)
      }
    })
  }

  async #playSession(present: readonly Workplace[], plan: DayPlan): Promise<void> {
    const team = this.#team
    const startedAtMs = team.world.passedMs
    await this.#arrive(present)

    if (plan.work !== undefined) {
      for (const workplace of present) {
        workplace.work(plan.work.fork(workplace.device.name))
      }
    }

    const candidates = present.filter(({ habits }) => !habits.isVeteran)
    const hasIncident = plan.calmFromDay !== undefined && candidates.length > 0
    const victim = hasIncident ? this.#random.pick(candidates) : undefined
    const isDisturbed = victim !== undefined && (await this.#strike(victim, plan))
    await team.advance(BUSY_MS + QUIET_MS)

    for (const workplace of present) {
      if (workplace !== victim || !isDisturbed) {
        workplace.completeSession(startedAtMs)
      }

      this.#leave(workplace)
    }
  }

  async #arrive(workplaces: readonly Workplace[]): Promise<void> {
    for (const workplace of workplaces) {
      workplace.device.resume()
      await workplace.open()
    }

    await this.#team.until(() => workplaces.every(({ documents }) => documents.length > 0))
  }

  #leave(workplace: Workplace): void {
    const { device, habits } = workplace
    if (habits.afterwards === 'sleeps') {
      device.suspend()
    } else {
      workplace.close()
    }

    if (habits.afterwards === 'forgets') {
      workplace.wipe()
    }

    if (!device.isOnline) {
      device.goOnline()
    }
  }

  /**
   * Plays the next incident, and resolves to true if it keeps the victim from finishing its work.
   */
  async #strike(victim: Workplace, { day, calmFromDay = day }: DayPlan): Promise<boolean> {
    const team = this.#team
    const incident = INCIDENTS[this.#incidents++ % INCIDENTS.length] as Incident
    const ownDevices = this.workplaces.filter(({ person }) => person === victim.person)
    const putAway = (workplaces: readonly Workplace[], durations: readonly number[]) => {
      const untilDay = Math.min(day + this.#random.pick(durations), calmFromDay)
      for (const workplace of workplaces) {
        workplace.unusedUntilDay = Math.max(workplace.unusedUntilDay, untilDay)
      }
    }

    await team.advance(this.#random.below(BUSY_MS))
    team.count(`incidents: ${incident}`)
    team.log?.(victim.device.name, `INCIDENT: ${incident}`)

    switch (incident) {
      case 'holiday':
        putAway(ownDevices, HOLIDAY_DAYS)
        return false
      case 'device left in a drawer':
        putAway(ownDevices.slice(-1), DRAWER_DAYS)
        return false
      case 'closed database connection':
        victim.device.disk.loseConnections()
        return false
      case 'edge restart':
        team.edge.restart(SECOND)
        await team.advance(QUIET_MS)
        return false
      default:
        await this.#interrupt(victim, incident)
        return true
    }
  }

  async #interrupt(victim: Workplace, incident: Incident): Promise<void> {
    const { sdk, world } = this.#team
    const tab = await victim.open()
    const devices = incident === 'lost device' ? await tab.run(sdk.listDevices) : []
    const lost = devices.find(({ isCurrent }) => isCurrent)
    victim.installation.interruptionsAtMs.push(world.passedMs)

    if (incident === 'day without a network') {
      victim.device.goOffline()
      return
    }

    if (incident === 'eviction in an open tab') {
      victim.wipe()
      await tab.closeCode()
    } else if (incident !== 'crash') {
      victim.wipe()
    }

    victim.close()

    if (lost !== undefined) {
      const successor = await victim.open()
      await successor.run((waypost) => sdk.removeDevice(waypost, lost.id))
    }
  }
}
