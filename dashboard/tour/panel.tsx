// The captions of `npm run demo`, above the Network page's graph. The demo's own process sends them
// (scripts/demo/tour-server.ts), so they continue while the tour kills the edge.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { addKnownPeers } from '../monitoring/known-peers.ts'
import { type Label, Pill } from '../ui/panel.tsx'
import type { TourState, TourStep } from './state.ts'

export const HAS_TOUR = new URLSearchParams(location.search).has('tour')

/** `onNetwork` is told which network the shown step is about. */
export function TourPanel({ onNetwork }: { onNetwork(network: string | undefined): void }) {
  const { steps, peers, isConnected } = useTour()

  // The caption follows the tour, unless the visitor has chosen another step.
  const [chosenIndex, setChosenIndex] = useState<number | undefined>(undefined)

  const lastStarted = steps.findLastIndex(({ state }) => state !== 'waiting')
  const latestIndex = Math.max(0, lastStarted)
  const shownIndex = chosenIndex ?? latestIndex
  const step = steps[shownIndex]
  const { tone, text } = describeProgress(steps, isConnected)

  useLayoutEffect(() => {
    // The graph learns the peers' names, and which of them the shown step is about.
    const described = peers.map((peer) => [
      peer.id,
      {
        ...peer,
        isHighlighted: step?.highlighted.includes(peer.name),
        pointsTo: step?.route?.find((_, index, route) => route[index - 1] === peer.name),
      },
    ])
    addKnownPeers(Object.fromEntries(described))
  }, [peers, step])

  useLayoutEffect(() => onNetwork(step?.network), [step?.network])

  return (
    <section class="panel tour" aria-label="Tour">
      <div class="tour-head">
        <ol class="tour-steps">
          {steps.map(({ title, state }, index) => (
            <li key={title}>
              <button
                type="button"
                title={title}
                aria-label={`Step ${index + 1}: ${title}`}
                aria-current={index === shownIndex ? 'step' : undefined}
                data-state={state}
                onClick={() => setChosenIndex(index === latestIndex ? undefined : index)}
              >
                {index + 1}
              </button>
            </li>
          ))}
        </ol>
        <Pill tone={tone}>{text}</Pill>
      </div>
      <div class="tour-caption" aria-live="polite">
        <h2>{step?.title ?? 'A tour of the network'}</h2>
        <p>{step?.story}</p>
      </div>
      {step && <Checks {...step} />}
    </section>
  )
}

function useTour() {
  const [tour, setTour] = useState<TourState & { isConnected: boolean }>({
    steps: [],
    peers: [],
    isConnected: true,
  })

  useLayoutEffect(() => {
    const events = new EventSource('tour')
    events.onmessage = ({ data }) => setTour({ ...JSON.parse(data), isConnected: true })
    events.onerror = () => setTour((last) => ({ ...last, isConnected: false }))

    return () => events.close()
  }, [])

  return tour
}

function describeProgress(steps: readonly TourStep[], isConnected: boolean): Label {
  if (!isConnected) {
    return { tone: 'warning', text: 'The demo has stopped. See its terminal.' }
  }

  if (steps.length === 0) {
    return { tone: 'quiet', text: 'Connecting…' }
  }

  const passed = steps.filter(({ state }) => state === 'passed').length
  return {
    tone: passed === steps.length ? 'good' : 'quiet',
    text: `${passed} of ${steps.length} steps passed`,
  }
}

function Checks({ checks, pending }: TourStep) {
  return (
    <div class="tour-checks">
      <ul aria-label="Checked results">
        {checks.map((statement) => (
          <li key={statement}>{statement}</li>
        ))}
      </ul>
      {pending && (
        <label>
          <progress value={pending.done} max={pending.total} />
          Waiting until {pending.statement}
        </label>
      )}
    </div>
  )
}
