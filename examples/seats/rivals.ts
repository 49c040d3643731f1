// Plays the visitor's rivals. They stop when the seats are gone, so a page that is left open makes
// no further decisions, which the edge would have to store.
import { showError } from '../shared/ui.ts'
import type { Peer } from './peer.ts'

/** The pause between two rounds of bookings, which lets the visitor follow them. */
const ROUND_MS = 3000
/** By this time, the third rival has seen the other two vertices, so they become its parents. */
const THIRD_RIVAL_DELAY_MS = 150

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** In each round, two rivals want the same seat at the front, and the third one at the back. */
export async function playRivals(
  rivals: readonly Peer[],
  race: number,
  isOver: () => boolean,
): Promise<void> {
  const waiting = new Set<Peer>()

  function book(rival: Peer | undefined, position: 0 | -1) {
    const seat = rival?.freeSeats(race).at(position)
    if (rival === undefined || seat === undefined || isOver()) {
      return
    }

    waiting.add(rival)
    rival.book({ race, seat }).then(() => waiting.delete(rival), showError)
  }

  for (let round = 0; !isOver(); round++) {
    const shift = round % rivals.length
    const [first, second, third] = [...rivals.slice(shift), ...rivals.slice(0, shift)].filter(
      (rival) => rival.session !== undefined && !waiting.has(rival),
    )

    book(first, 0)
    book(second, 0)
    await sleep(THIRD_RIVAL_DELAY_MS)
    book(third, -1)
    await sleep(ROUND_MS)
  }
}
