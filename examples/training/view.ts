// Draws the chart, the list of peers and the models' guesses.
import { $, avatar, el, lookOf } from '../shared/ui.ts'
import { type Example, SHARDS } from './digits.ts'
import { toCanvas } from './image.ts'
import type { TrainingRoom } from './peer.ts'

const MODELS = ['together', 'alone'] as const
/** The lines grow to the right until they have this many points, and are squeezed from then on. */
const CHART_POINTS = 40

type ByModel<Value> = Record<(typeof MODELS)[number], Value>

const history: ByModel<number>[] = []

export function plot(percent: ByModel<number>): void {
  history.push(percent)
  const step = 100 / Math.max(CHART_POINTS, history.length - 1)
  const lineOf = (model: keyof typeof percent) =>
    history.map((each, i) => `${i * step},${100 - each[model]}`).join(' ')

  for (const model of MODELS) {
    $(`#${model}`).textContent = `${percent[model].toFixed(1)}%`
    $(`polyline.${model}`).setAttribute('points', lineOf(model))
  }

  const right = (history.length - 1) * step
  $('polygon').setAttribute('points', `0,100 ${lineOf('together')} ${right},100`)
}

export function showGuesses(guesses?: ByModel<number | undefined>): void {
  for (const model of MODELS) {
    $(`#guess-${model}`).textContent = `${guesses?.[model] ?? '?'}`
  }
}

/** Guesses also change during the training, but only those for a new image are read aloud. */
export function announceGuesses(): void {
  const sentences = MODELS.map((model) => `Trained ${model}: ${$(`#guess-${model}`).textContent}.`)
  $('#announcement').textContent = sentences.join(' ')
}

export function showPeers({ everyone }: TrainingRoom, samples: readonly Example[]): void {
  const sorted = everyone.toSorted((a, b) => Number(a.presence.shard) - Number(b.presence.shard))
  const cards = sorted.map(({ presence: { name, shard, isHelper }, isSelf }) => {
    const digits = SHARDS[Number(shard)] ?? []
    const shown = digits.flatMap((wanted) => samples.find(({ digit }) => digit === wanted) ?? [])
    const title = el('b', '', isSelf ? 'You' : lookOf(name).name)
    const detail = el('small', '', digits.length > 0 ? `Only ${digits.join(', ')}` : 'Joining…')

    return el(
      'li',
      isSelf ? 'card row own' : 'card row',
      avatar(isHelper ? '🤖' : name),
      el('span', 'grow', title, detail),
      ...shown.map(({ image }) => toCanvas(image)),
    )
  })

  $('#peers').replaceChildren(...cards)
}
