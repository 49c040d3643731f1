// The application that the team uses, on one device: it opens the user's documents and listens for
// mail. It calls only the public API, and reports everything to the ledgers.

import type { ReadyDocument } from '../../../../client/features/documents/index.ts'
import type { Random } from '../../random.ts'
import { DAY, type Device, HOUR, SECOND, type Tab } from '../team.ts'
import type { EditLedger } from './edit-ledger.ts'
import { Installation } from './installation.ts'
import type { MailLedger } from './mail-ledger.ts'

/** A user's actions are spread over this much of a session. The rest of it is quiet. */
export const BUSY_MS = 4 * SECOND
const MAIL_TTLS_MS = [HOUR, 7 * DAY, 10 * DAY, 10 * DAY, 30 * DAY]
export const MAIL_PER_SESSION = 2

export interface Person {
  readonly userId: string
  /** The users to whom this one writes. */
  readonly contacts: readonly string[]
  readonly documentUrls: string[]
}

export interface Ledgers {
  readonly mail: MailLedger
  readonly edits: EditLedger
  readonly installations: Installation[]
}

export interface Habits {
  /** What happens after a session. A private window loses its storage when it is closed. */
  readonly afterwards: 'sleeps' | 'closes' | 'forgets'
  /** No incident ends this device's tab, so that it ages for as long as possible. */
  readonly isVeteran?: boolean
  /** Mail between the members of a room takes a link instead of a mailbox. */
  readonly joinsRoom?: boolean
}

export class Workplace {
  readonly person: Person
  readonly device: Device
  readonly habits: Habits
  tab: Tab | undefined
  documents: ReadyDocument[] = []
  unusedUntilDay = 0
  readonly #ledgers: Ledgers
  #installation: Installation | undefined
  #wipes = 0

  constructor(person: Person, device: Device, habits: Habits, ledgers: Ledgers) {
    this.person = person
    this.device = device
    this.habits = habits
    this.#ledgers = ledgers

    // The opening times of two months are comparable only if the device stays on one network.
    device.latencyMs = 5 + device.team.world.random(`latency of ${device.name}`).below(60)
  }

  get installation(): Installation {
    if (this.#installation === undefined) {
      const name = `${this.device.name} ${this.#wipes + 1}`
      this.#installation = new Installation(this.person.userId, name)
      this.#ledgers.installations.push(this.#installation)
    }

    return this.#installation
  }

  /** Loads the application, unless it is still open. Its documents open in the background. */
  async open(): Promise<Tab> {
    if (this.tab === undefined) {
      const startedAtMs = this.device.team.world.nowMs
      const tab = await this.device.open()
      tab.start(() => this.#load(tab, startedAtMs))
      this.tab = tab
    }

    return this.tab
  }

  /** Schedules the mail and the edits of one session. */
  work(random: Random): void {
    const { tab, installation } = this
    const { mail, edits } = this.#ledgers

    for (const to of random.sample(this.person.contacts, MAIL_PER_SESSION)) {
      const ttlMs = random.pick(MAIL_TTLS_MS)
      tab?.start((waypost) => mail.send(waypost, installation, to, ttlMs), random.below(BUSY_MS))
    }

    for (const document of this.documents.filter(({ role }) => role !== 'read')) {
      tab?.start(() => edits.edit(document, installation), random.below(BUSY_MS))
    }
  }

  /** Records that the device has been online and undisturbed, and so must be up to date. */
  completeSession(startedAtMs: number): void {
    this.installation.sessionsAtMs.push(startedAtMs)
    for (const document of this.documents) {
      this.#ledgers.edits.check(document, this.installation, startedAtMs)
    }
  }

  /** Closes the tab as a user does, which gives the client no time to finish anything. */
  close(): void {
    this.device.crash()
    this.tab = undefined
    this.documents = []
  }

  /** Deletes the storage. The next session logs in as a new device. */
  wipe(): void {
    this.installation.isLost = true
    this.#installation = undefined
    this.#wipes++
    this.device.evict()
  }

  async #load({ waypost }: Tab, startedAtMs: number): Promise<void> {
    const { team } = this.device
    this.#ledgers.mail.listen(waypost, this.installation)

    const documents = await Promise.all(
      this.person.documentUrls.map((url) => team.sdk.openPrivateDocument(waypost, url).ready),
    )

    await Promise.all(documents.map((document) => document.sync()))
    team.count('opening ms', team.world.nowMs - startedAtMs)

    if (this.habits.joinsRoom) {
      await waypost.room('office').ready
    }

    this.documents = documents
  }
}
