// Federated learning in browsers. Each peer has images of only two or three digits, and averages
// its model with the others' after every few batches. The loop itself is in peer.ts.
import type { Waypost } from 'waypost'
import { openCompute } from 'waypost/compute'
import { $, copyLink, guestName, showError, showStatus } from '../shared/ui.ts'
import { loadDigits, SHARDS } from './digits.ts'
import { loadTensorFlow, Model } from './model.ts'
import { openPad } from './pad.ts'
import { sharePause } from './pause.ts'
import { join, trainTogether } from './peer.ts'
import { announceGuesses, plot, showGuesses, showPeers } from './view.ts'

const ROUNDS_PER_TEST = 5
/** A short rest in each round keeps the page responsive, and the chart slow enough to watch. */
const REST_MS = 50
const HOST_CHECK_MS = 100

function fail(error: Error): never {
  showStatus('closed', error)
  throw error
}

$('#invite').onclick = copyLink
$<HTMLAnchorElement>('#another').href = location.href

const [{ test, examplesOf }] = await Promise.all([loadDigits(), loadTensorFlow()]).catch(fail)
const together = new Model()
/** For comparison, this model trains on the same digits, but is never averaged. */
const alone = new Model()
/** The last average. `together` leans towards our own digits while it trains. */
const averaged = new Model()

let drawing: Float32Array | undefined
openPad(test, (image) => {
  drawing = image
  guess()
  announceGuesses()
})

function guess() {
  showGuesses(
    drawing && { together: averaged.guess([drawing])[0], alone: alone.guess([drawing])[0] },
  )
}

$('#round').textContent = 'Looking for peers…'
const { room } = join({ name: guestName() })
const waitIfPaused = sharePause(room)
room.on('state', showStatus)
room.on('change', () => showPeers(room, test))

const compute = await openCompute(room).ready.catch(fail)
compute.on('round', ({ number, peers }) => {
  $('#round').textContent = `Round ${number} · ${peers} ${peers === 1 ? 'peer' : 'peers'}`
})

function countVisitorsByShard(): number[] {
  const visitors = room.everyone.filter(({ presence }) => !presence.isHelper)
  return SHARDS.map((_, i) => visitors.filter(({ presence }) => presence.shard === i).length)
}

// If the host's tab is suspended, we know neither its digits nor its model. So we wait until it
// returns, or until we take its place.
while (!room.host?.isSelf && room.host?.presence.shard === undefined) {
  await new Promise((resolve) => setTimeout(resolve, HOST_CHECK_MS))
}

const counts = countVisitorsByShard()
const ownShard = counts.indexOf(Math.min(...counts))
const examples = examplesOf(ownShard)
room.updatePresence({ shard: ownShard })
$('#challenge').textContent =
  `Your peer has only seen ${SHARDS[ownShard]?.join(', ')}. Try another!`

// The room's host runs a helper for each shard that no visitor has. A helper is a peer like any
// other, with its own client and its own model.
const helpers = new Map<number, Waypost>()
room.on('change', updateHelpers)
updateHelpers()

function updateHelpers() {
  for (const [shard, visitors] of countVisitorsByShard().entries()) {
    if (visitors > 0 || shard === ownShard || !room.host?.isSelf) {
      helpers.get(shard)?.close().catch(showError)
      helpers.delete(shard)
    } else if (!helpers.has(shard)) {
      startHelper(shard)
    }
  }
}

function startHelper(shard: number) {
  const { waypost, room } = join({ name: 'Helper', shard, isHelper: true })
  const model = new Model()
  model.setWeights(together.getWeights())
  helpers.set(shard, waypost)

  // When we close a helper ourselves, its last call fails as expected.
  trainTogether(room, model, examplesOf(shard), waitIfPaused)
    .catch((error) => helpers.get(shard) === waypost && showError(error))
    .finally(() => model.dispose())
}

// Until its first round, our model has learned nothing from the others, so it gets no score.
let hasScore = false

await trainTogether(room, together, examples, async (round) => {
  if (round > 0 && (!hasScore || round % ROUNDS_PER_TEST === 0)) {
    hasScore = true
    averaged.setWeights(together.getWeights())
    plot({ together: averaged.percentCorrect(test), alone: alone.percentCorrect(test) })
    guess()
  }

  // A hidden tab's timers fire only once a second, which would hold up the whole group.
  if (!document.hidden) {
    await new Promise((resolve) => setTimeout(resolve, REST_MS))
  }

  await waitIfPaused(round)
  await alone.train(examples)
}).catch(fail)
