// Creates both ends of an encrypted link. The test delivers their messages itself, without a room
// or a link machine.

import { bothEnds, type Path } from '../../../client/core/base/path.ts'
import { type Identity, newIdentity } from '../../../client/core/identity/identity.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { SecureLink } from '../../../client/core/link/secure-link.ts'

export interface End {
  readonly identity: Identity
  link: SecureLink
  readonly frames: string[]
  readonly drops: string[]
  readonly failures: unknown[]
  up: number
  /** The relay path through the room that both ends have joined. */
  path: Path | undefined
  /** The opposite end, which receives this end's messages. */
  other: End
}

const suite = await openSuite()

export async function securePair(): Promise<[End, End]> {
  const opened = await Promise.all([newIdentity(suite), newIdentity(suite)])
  const ends = opened.map(
    ({ identity }) => ({ identity, frames: [], drops: [], failures: [], up: 0 }) as unknown as End,
  )
  const [first, second] = ends as [End, End]
  for (const [end, other] of [
    [first, second],
    [second, first],
  ] as const) {
    end.other = other
    end.link = new SecureLink(
      {
        suite,
        identity: { id: end.identity.bytes, key: end.identity.key },
        peer: other.identity.bytes,
        winsTies: end === first,
        admits: () => true,
        onFailure: (error) => void end.failures.push(error),
      },
      {
        frame: (_, bytes) => end.frames.push(new TextDecoder().decode(bytes)),
        pathUp: () => end.up++,
        pathDown: () => end.up--,
        overdue: () => {},
        dropped: (reason) => end.drops.push(reason),
      },
    )
  }

  return [first, second]
}

/** Connects both ends through a room. */
export function meet(ends: readonly [End, End]): void {
  const place = (end: End) => ({ address: ends.indexOf(end) + 1, session: end.identity.session })
  for (const end of ends) {
    const other = ends.find((each) => each !== end) as End
    const path: Path = {
      via: 'relay',
      binding: (role) => {
        return {
          kind: 'relay',
          network: 'default',
          room: 'here',
          ...bothEnds(role, place(end), place(other)),
        }
      },
      send: (channel, bytes) => {
        const copy = bytes.slice()
        // Deliver asynchronously, as a real network would.
        setImmediate(() => end.other.path && end.other.link.receive(end.other.path, channel, copy))
      },
      giveUp: () => {},
    }

    end.path = path
    end.link.addPath(path)
  }
}

export const frame = (text: string) => new TextEncoder().encode(text)
