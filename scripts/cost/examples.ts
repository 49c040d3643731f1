// Example applications, and their billed amounts in a month.

import { COPY_QUIET_MS } from '../../protocol/blacklist/limits.ts'
import {
  LETTER_BYTES,
  MAILBOX_BYTES,
  MAILBOXES,
  RELAY,
  ROOMS,
  roomHour,
  sumOf,
  type Usage,
  watchedRoomHour,
} from './usage.ts'

export interface Application {
  readonly name: string
  /** Visitors a day. */
  readonly users: number
  /** Per visitor and day. */
  readonly visits: number
  readonly hours: number
  readonly messages: number
  /** The share of messages without a direct connection. */
  readonly relayedShare: number
  readonly letters: number
  /** Members of each room. */
  readonly roomOf: number
  /** Days until a mail is acknowledged. */
  readonly letterWaitsDays: number
}

const DAYS = 30
const HOUR_MS = 3_600_000
const GB = 1e9

const chat = {
  visits: 5,
  hours: 2,
  messages: 100,
  relayedShare: 0.2,
  letters: 20,
  roomOf: 10,
  letterWaitsDays: 1,
} as const

export const APPLICATIONS: readonly Application[] = [
  { name: 'A chat of 1,000 daily users', users: 1_000, ...chat },
  { name: 'The same with 100,000', users: 100_000, ...chat },
  {
    name: 'Calls: 1,000 users, no mail, nothing relayed',
    users: 1_000,
    ...chat,
    letters: 0,
    relayedShare: 0,
  },
]

/** Mails are sent over HTTP and acknowledged one by one, which costs the most. Each mailbox sets an alarm a day. */
export function monthOf(app: Application): Usage {
  const days = app.users * DAYS
  const used = sumOf([
    [days * app.visits, ROOMS.connect],
    [days * app.visits, ROOMS.enter],
    [days * app.hours, ROOMS.memberHour],
    [(days * app.hours) / app.roomOf, roomHour(app.roomOf)],
    [(days * app.hours) / app.roomOf, watchedRoomHour(app.roomOf)],
    [days * app.messages * app.relayedShare, RELAY.relayed],
    [days * lookedUp(app), ROOMS.verdict],
    ...(app.letters > 0 ? mailOf(app, days) : []),
  ])
  const letters = app.users * app.letters * app.letterWaitsDays * LETTER_BYTES
  const mailboxes = app.letters > 0 ? app.users * MAILBOX_BYTES : 0
  return { ...used, storedGbMonths: (letters + mailboxes) / GB }
}

/** Blacklist checks for relayed messages. Rare messages cause one each. */
function lookedUp({ hours, messages, relayedShare }: Application): number {
  return Math.min(messages * relayedShare, (hours * HOUR_MS) / COPY_QUIET_MS)
}

function mailOf({ users, visits, hours, letters }: Application, days: number): (readonly [number, Usage])[] {
  return [
    [users, MAILBOXES.open],
    [days * visits, MAILBOXES.connect],
    [days * hours, ROOMS.memberHour],
    [days * letters, MAILBOXES.putByRequest],
    [days * letters, MAILBOXES.takenAlone],
    [days * letters * 2, MAILBOXES.news],
    [days, MAILBOXES.alarm],
  ]
}
