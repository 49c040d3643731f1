// Pauses all tabs after the same round, so that none is left waiting for the others. The training
// also pauses by itself after a while, to spare the battery.
import { $, showError } from '../shared/ui.ts'
import type { TrainingRoom } from './peer.ts'

const ROUNDS_PER_RUN = 600
/** A pause begins this many rounds after the click, by when every tab has heard of it. */
const ROUNDS_OF_NOTICE = 3

/** Returns a function that this tab's peers call after a round. It resolves when they may go on. */
export function sharePause(room: TrainingRoom): (round: number) => Promise<void> {
  const button = $<HTMLButtonElement>('#pause')
  const channel = room.channel<number>('last-round')
  let latestRound = 0
  let lastRound = ROUNDS_PER_RUN
  let changed = Promise.withResolvers<void>()

  const isPausing = () => latestRound + ROUNDS_OF_NOTICE >= lastRound
  const render = () => {
    const label = isPausing() ? 'Resume' : 'Pause'
    if (button.textContent !== label) {
      button.textContent = label
    }
  }

  function stopAfter(round: number) {
    lastRound = Number(round)
    changed.resolve()
    changed = Promise.withResolvers()
    render()
  }

  function runFor(rounds: number) {
    stopAfter(latestRound + rounds)
    channel.send(lastRound).catch(showError)
  }

  channel.on('message', stopAfter)
  button.onclick = () => runFor(isPausing() ? ROUNDS_PER_RUN : ROUNDS_OF_NOTICE)

  // A new visitor gets the model by taking part in a round.
  room.on('join', ({ presence }) => {
    if (room.host?.isSelf && !presence.isHelper) {
      runFor(ROUNDS_PER_RUN)
    }
  })

  return async (round) => {
    latestRound = Math.max(latestRound, round)
    button.disabled = latestRound === 0
    render()

    // A helper that starts during a pause has had no round yet.
    while ((round || latestRound) >= lastRound) {
      await changed.promise
    }
  }
}
