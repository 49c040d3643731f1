// The first page: two users side by side, the edge between them, and switches that break things.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { checkHealth } from '../edge/health.ts'
import type { PageProps } from '../router.ts'
import { useRefresh } from '../ui/refresh.ts'
import { Switch } from '../ui/switch.tsx'
import type { User } from './device/user.ts'
import { EdgeView } from './edge-view.tsx'
import { EXPERIMENTS, type Experiment, WELCOME, WIRETAP } from './experiments.ts'
import { Playground } from './playground.ts'
import { VISITOR } from './stage.ts'
import { UserWindow } from './user-window.tsx'

export function Page({ isVisible }: PageProps) {
  const playground = usePlayground(isVisible)
  const { state, experiment, story } = playground
  const stage = state.phase === 'ready' ? state.stage : undefined

  // The dashboard's header shows the edge's health. Ada notices a real outage long before its next
  // poll would, so we refresh it whenever she loses or regains her connection.
  const isAdaOffline = stage?.ada.room.state === 'offline'
  useLayoutEffect(checkHealth, [isAdaOffline])

  // A phone cannot show everything at once, so we scroll to the effect of each click on a switch.
  // The effect depends on `story`, because that is new even if the same switch is clicked again.
  useLayoutEffect(() => {
    if (experiment !== WELCOME) {
      scrollToEffect(experiment)
    }
  }, [story])

  if (state.phase === 'visiting') {
    return <SecondTab visitor={state.visitor} />
  }

  return (
    <div key="stage" class="playground" data-phase={state.phase}>
      <div class="introduction">
        <h2>
          Ada and Bob are planning a hike. <span>Try to stop them.</span>
        </h2>
        <p>
          Waypost connects a web app’s users to each other, encrypted end to end, with one server on
          your Cloudflare account. Each switch cuts real connections, and types for Ada and Bob.
        </p>
        <button type="button" class="skip" onClick={focusSwitches}>
          Skip to the switches
        </button>
      </div>
      <div class="stage">
        <UserWindow name="Ada" user={stage?.ada} />
        <EdgeView stage={stage} isTapped={playground.isSwitchedOn(WIRETAP)} />
        <UserWindow name="Bob" user={stage?.bob} />
        {state.phase === 'stopped' && (
          <div class="stopped" role="alert">
            <p>{state.reason}</p>
            <button type="button" class="primary" onClick={() => playground.start()}>
              Start again
            </button>
          </div>
        )}
      </div>
      <Switches playground={playground} />
      <Explanation playground={playground} />
    </div>
  )
}

function SecondTab({ visitor }: { visitor: User }) {
  return (
    <div key="visitor" class="playground" data-phase="visiting">
      <div class="introduction">
        <h2>
          Ada and Bob are in your other tab. <span>{`Here you are ${VISITOR}.`}</span>
        </h2>
        <p>Put the two tabs side by side, and type in either. The switches are in the first one.</p>
      </div>
      <UserWindow name={VISITOR} user={visitor} />
    </div>
  )
}

function scrollToEffect({ isShownAtEdge }: Experiment): void {
  const edgeView = '.playground .edge-view'
  const story = '.playground .story'
  document.querySelector(isShownAtEdge ? edgeView : story)?.scrollIntoView({ block: 'nearest' })
}

function focusSwitches(): void {
  document.querySelector<HTMLElement>('.switches button')?.focus()
}

/** Starts the playground, and renders its changes. */
function usePlayground(isVisible: boolean): Playground {
  const refresh = useRefresh(isVisible)
  const [playground] = useState(() => new Playground(refresh))

  useLayoutEffect(() => {
    void playground.start()
    return () => playground.stop('The playground was closed.')
  }, [playground])

  return playground
}

// ---- the switches, and the explanation of the one that was used last ----------------------------

interface Props {
  readonly playground: Playground
}

/** Splits a code sample into tokens. The name of a group selects the token's colour. */
const TOKEN =
  /(?<string>'.*?')|(?<comment>\/\/.*)|(?<keyword>\b(?:const|await|import)\b)|\w+|[^\w'/]+|./g

function Switches({ playground }: Props) {
  return (
    <div class="switches">
      {EXPERIMENTS.map((experiment) => (
        <Switch
          key={experiment.title}
          title={experiment.title}
          // An experiment that cannot be stopped runs once.
          isOn={experiment.offScript && playground.isSwitchedOn(experiment)}
          isCurrent={experiment === playground.experiment}
          disabled={playground.state.phase !== 'ready'}
          onClick={() => playground.toggle(experiment)}
        />
      ))}
    </div>
  )
}

function Explanation({ playground }: Props) {
  const { experiment, story, state } = playground

  return (
    <section class="explanation" aria-label="What happened">
      <div class="story" aria-live="polite">
        <h3>{experiment.explanation}</h3>
        <ol class="steps">
          {state.phase === 'starting' && <li data-state="running">Starting two clients</li>}
          {story?.steps.map((step) => (
            <li key={step.text} data-state={step.state}>
              {step.text}
            </li>
          ))}
          {story?.suggestion && (
            <li key="next" data-state="next">
              {story.suggestion}
            </li>
          )}
        </ol>
      </div>
      <pre key={experiment.title}>
        {state.phase === 'ready' && highlight(experiment.code(state.stage.visit))}
      </pre>
    </section>
  )
}

function highlight(code: string) {
  return [...code.matchAll(TOKEN)].map((token) => {
    const kind = ['string', 'comment', 'keyword'].find((name) => token.groups?.[name])
    return (
      <span key={token.index} data-token={kind}>
        {token[0]}
      </span>
    )
  })
}
