// An attacker who knows a user's address finds out whether the user is sending messages to a third
// peer. There is no defence against this attack; docs/decisions/0021-private-routes.md explains
// why.

import { SEND_TIMEOUT_TICKS } from '../../../../protocol/experimental/private/limits.ts'
import { SimNetwork, type SimUser } from './network.ts'

/**
 * The attacker counts one of these events.
 * - `receipts`: the receipts that it gets from the user.
 * - `arrivals`: its envelopes that reach the user. It could count these if receipts had dedicated
 *   cells.
 * - `mail`: the envelopes that the directory lists as stored. This needs no receipts.
 */
export const SIGNALS = ['receipts', 'arrivals', 'mail'] as const
type Signal = (typeof SIGNALS)[number]

/**
 * Number of identities that the attacker uses. Together they can send the user more than one cell
 * per tick.
 */
const ATTACKERS = { receipts: 6, arrivals: 4, mail: 12 }

/**
 * Returns the number of events that the attacker counts in four minutes, during which the user
 * sends `messages` messages.
 */
function countOf(signal: Signal, messages: number, seed: number): number {
  const network = new SimNetwork({ seed, users: 24 }).warmUp()
  const [user, contact, ...others] = [...network.users.values()] as [SimUser, SimUser, ...SimUser[]]
  const attackers = others.slice(0, ATTACKERS[signal])
  const probe = () => {
    for (const [at, from] of attackers.entries()) {
      if ((network.tick + at) % 3 === 0) {
        network[signal === 'receipts' ? 'send' : 'sendJunk'](from, user)
      }
    }
  }

  network.run(20, probe)

  let count = 0
  if (signal === 'mail') {
    network.onPut = () => count++
  } else {
    network.onCell = (_, to, __, cell) => {
      const [from, recipient] = [cell?.user as SimUser, network.users.get(to) as SimUser]
      if (signal === 'receipts') {
        count += Number(from === user && attackers.includes(recipient))
      } else {
        count += Number(recipient === user && attackers.includes(from))
      }
    }
  }

  for (let sent = 0; sent < messages; sent++) {
    network.send(user, contact)
  }

  network.run(SEND_TIMEOUT_TICKS, probe)
  return count
}

/**
 * Returns how often the attacker correctly distinguishes a sending user from a silent one, in
 * percent. Random guessing scores 50, and a tie counts as half.
 */
export function probing(signal: Signal, messages: number, pairs: number, seed: number): number {
  let right = 0
  for (let pair = 0; pair < pairs; pair++) {
    const first = seed + 2 * pair
    const change = countOf(signal, messages, first) - countOf(signal, 0, first + 1)
    right += (1 + Math.sign(signal === 'mail' ? change : -change)) / 2
  }

  return Math.round((100 * right) / pairs)
}
