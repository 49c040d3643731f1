// Records all mail of the simulated year, and checks it against docs/guarantees.md: each message
// arrives once and in order at every device that could get it, and its sender learns the truth.

import type { ReadyWaypost, WaypostError } from '../../../../client/index.ts'
import { MAIL_ACK_DELAY_MS, MAIL_TTL_MAX_MS } from '../../../../protocol/mail/limits.ts'
import { NEVER } from '../application.ts'
import { DAY, MINUTE, SECOND, type Team } from '../team.ts'
import type { Installation } from './installation.ts'

const CHANNEL = 'mail'
const TEXT = 'Could you have a look at the board before we meet? '.repeat(4)
/** A message is handled again if its tab crashes before it has recorded that it was handled. */
const RECORDING_MS = SECOND
/** A receiver collects its acknowledgements briefly, and then needs a few requests to send them. */
const ACKNOWLEDGING_MS = MAIL_ACK_DELAY_MS + SECOND
/** Either outcome is truthful for a message that arrives this close to its deadline. */
const DEADLINE_MARGIN_MS = MINUTE

interface Payload {
  readonly number: number
  readonly text: string
}

interface Mail {
  readonly number: number
  readonly from: Installation
  readonly to: string
  readonly sentAtMs: number
  readonly expiresAtMs: number
  /** When `send()` resolved. */
  storedAtMs: number
  /** True once `send()` has resolved, or has reported that the message waits in the outbox. */
  isAccepted: boolean
  readonly receipts: string[]
  readonly arrivals: Map<Installation, number>
}

type Report = (rule: string, what: string) => void

export class MailLedger {
  readonly #team: Team
  readonly #report: Report
  readonly #all: Mail[] = []
  readonly #byId = new Map<string, Mail>()
  /** The number of the last message, for each pair of sender and receiver. */
  readonly #lastNumbers = new Map<string, number>()

  constructor(team: Team, report: Report) {
    this.#team = team
    this.#report = report
  }

  async send(waypost: ReadyWaypost, from: Installation, to: string, ttlMs: number): Promise<void> {
    const { world } = this.#team
    const number = this.#all.length
    const mail: Mail = {
      number,
      from,
      to,
      sentAtMs: world.passedMs,
      expiresAtMs: world.passedMs + ttlMs,
      storedAtMs: NEVER,
      isAccepted: false,
      receipts: [],
      arrivals: new Map(),
    }

    this.#all.push(mail)
    this.#team.count('mail sent')

    const options = { to: { userId: to }, ttlMs, timeoutMs: 5 * SECOND }
    const sending = waypost.channel<Payload>(CHANNEL).send({ number, text: TEXT }, options)
    this.#byId.set(sending.id, mail)

    try {
      await sending
      mail.storedAtMs = world.passedMs
      mail.isAccepted = true
    } catch (error) {
      mail.isAccepted = (error as WaypostError).messageId !== undefined
      if (!mail.isAccepted && !from.isLost) {
        this.#broken('needless failure', mail, `was rejected with ${error}`)
      }
    }
  }

  listen(waypost: ReadyWaypost, here: Installation): void {
    const channel = waypost.channel<Payload>(CHANNEL)
    channel.on('message', (payload, { from }) => this.#arrived(here, payload, from.userId))
    channel.on('receipt', ({ id, state }) => this.#gotReceipt(this.#byId.get(id) as Mail, state))
  }

  /** Call this once every deadline has passed, and every device has been online since. */
  checkOutcomes(installations: readonly Installation[]): void {
    for (const mail of this.#all.filter(({ isAccepted }) => isAccepted)) {
      const recipients = installations.filter(({ userId }) => userId === mail.to)
      this.#checkReach(mail, recipients)
      this.#checkOutcome(mail)
    }
  }

  #arrived(here: Installation, { number, text }: Payload, sender: string | undefined): void {
    const mail = this.#all[number] as Mail
    const { passedMs } = this.#team.world

    if (here.userId !== mail.to || sender !== mail.from.userId || text !== TEXT) {
      this.#broken('misdelivered', mail, `arrived at ${here.name} from ${sender}`)
    }

    this.#team.log?.(here.name, `receives #${number}`)

    const earlierAtMs = mail.arrivals.get(here)
    if (earlierAtMs !== undefined) {
      if (!wasInterruptedAfter(here, earlierAtMs, RECORDING_MS)) {
        this.#broken('duplicate', mail, `arrived at ${here.name} again`)
      }

      return
    }

    mail.arrivals.set(here, passedMs)

    const pair = `${mail.from.name} to ${here.name}`
    const lastNumber = this.#lastNumbers.get(pair) ?? -1
    if (number < lastNumber) {
      this.#broken('out of order', mail, `arrived at ${here.name} after #${lastNumber}`)
    }

    this.#lastNumbers.set(pair, number)
  }

  #gotReceipt(mail: Mail, state: string): void {
    this.#team.log?.(mail.from.name, `#${mail.number} is ${state}`)
    mail.receipts.push(state)
    this.#team.count(`mail ${state}`)

    if (state === 'expired' && this.#team.world.passedMs < mail.expiresAtMs - SECOND) {
      this.#broken('expired early', mail, 'was reported as expired')
    }

    if (state === 'handled' && mail.arrivals.size === 0) {
      this.#broken('false receipt', mail, 'was reported as handled before it arrived')
    }
  }

  #checkReach(mail: Mail, recipients: readonly Installation[]): void {
    const { from, sentAtMs, arrivals } = mail
    const deadlineMs = mail.expiresAtMs - DEADLINE_MARGIN_MS
    const storedAtMs = Math.min(mail.storedAtMs, from.nextSessionAtMs(sentAtMs))

    for (const recipient of recipients.filter((each) => !arrivals.has(each))) {
      const enrolledAtMs = recipient.nextSessionAtMs(0)
      if (enrolledAtMs < sentAtMs && recipient.nextSessionAtMs(storedAtMs) < deadlineMs) {
        this.#broken('lost mail', mail, `never reached ${recipient.name}, which was online in time`)
      }

      // A newer device is owed only what no other has received, and only if the sender returns.
      const resentAtMs = from.nextSessionAtMs(Math.max(enrolledAtMs, sentAtMs))
      if (arrivals.size === 0 && recipient.nextSessionAtMs(resentAtMs) < deadlineMs) {
        this.#broken('not sent again', mail, `never reached ${recipient.name}`)
      }
    }
  }

  #checkOutcome(mail: Mail): void {
    const { from, arrivals, expiresAtMs } = mail
    const outcome = mail.receipts.join(', ')
    const readers = [...arrivals].map(([{ name }, atMs]) => `${name} on day ${dayNumber(atMs)}`)

    // A device that crashes or is wiped may not get to acknowledge what it has just received.
    const mayBeUnconfirmed = [...arrivals].every(
      ([reader, atMs]) =>
        atMs < expiresAtMs + DEADLINE_MARGIN_MS &&
        (atMs > expiresAtMs - DEADLINE_MARGIN_MS ||
          wasInterruptedAfter(reader, atMs, ACKNOWLEDGING_MS)),
    )

    // Like any envelope, an acknowledgement waits in the sender's mailbox for at most 30 days.
    const wasSenderAway = [...arrivals.values()].every(
      (atMs) =>
        atMs < expiresAtMs + DEADLINE_MARGIN_MS &&
        from.nextSessionAtMs(atMs - DEADLINE_MARGIN_MS) > atMs + MAIL_TTL_MAX_MS,
    )

    const isTruthful: Record<string, boolean> = {
      '': from.isLost,
      delivered: arrivals.size > 0 && (from.isLost || mayBeUnconfirmed),
      'delivered, handled': arrivals.size > 0,
      expired: mayBeUnconfirmed || wasSenderAway,
    }

    if (!isTruthful[outcome]) {
      this.#broken(`wrong outcome [${outcome}]`, mail, `was read by [${readers.join(', ')}]`)
    }
  }

  #broken(rule: string, { number, from, to, sentAtMs, expiresAtMs }: Mail, how: string): void {
    const days = `days ${dayNumber(sentAtMs)} to ${dayNumber(expiresAtMs)}`
    this.#report(rule, `#${number} from ${from.name} to ${to} (${days}) ${how}`)
  }
}

const dayNumber = (ms: number) => (ms / DAY).toFixed(2)

function wasInterruptedAfter(
  { interruptionsAtMs }: Installation,
  atMs: number,
  withinMs: number,
): boolean {
  return interruptionsAtMs.some((endMs) => endMs >= atMs && endMs <= atMs + withinMs)
}
