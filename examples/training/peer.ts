// One peer of the training: it joins the room, and then trains and averages in turns.
import { createClient, hasErrorCode, type Room } from 'waypost'
import { openCompute } from 'waypost/compute'
import { secretInUrl } from '../shared/ui.ts'
import type { Example } from './digits.ts'
import type { Model } from './model.ts'

interface Presence {
  name: string
  /** An index into `SHARDS`. A visitor chooses it once it knows who else is here. */
  shard?: number
  isHelper?: boolean
}

export type TrainingRoom = Room<Presence>

const secret = secretInUrl()

export function join(presence: Presence) {
  // The edge never sees a password. But passwords need HTTPS, which `npm run dev -- --host` lacks,
  // so there the secret becomes the room's name.
  const waypost = createClient({ edge: '/edge' })
  const room: TrainingRoom = isSecureContext
    ? waypost.room('training', { password: secret, presence })
    : waypost.room(`training-${secret}`, { presence })

  return { waypost, room }
}

/** Trains until the room closes. `betweenRounds` gets the number of the last round, at first 0. */
export async function trainTogether(
  room: TrainingRoom,
  model: Model,
  examples: readonly Example[],
  betweenRounds: (round: number) => Promise<void>,
): Promise<void> {
  const compute = await openCompute(room).ready
  let round = 0
  compute.on('round', ({ number }) => {
    round = number
  })

  let average = model.getWeights()
  while (room.state !== 'closed') {
    await betweenRounds(round)
    await model.train(examples)

    try {
      average = await compute.average(model.getWeights(), { examples: examples.length })
      model.setWeights(average)
    } catch (error) {
      // If too many peers have left at once, the next round includes what we have learned. Only
      // weights that have exploded must go.
      if (hasErrorCode(error, 'diverged')) {
        model.setWeights(average)
      } else if (!hasErrorCode(error, 'peer-unreachable')) {
        throw error
      }
    }
  }
}
