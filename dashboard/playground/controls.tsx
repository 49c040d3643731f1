// The switches, and the panel that explains the one that was used last. Each runs an experiment,
// whose story is the list of steps that have happened so far.

import { EXPERIMENTS } from './experiments.ts'
import type { Playground } from './playground.ts'

interface Props {
  readonly playground: Playground
}

/** Splits a code sample into tokens. The name of a group selects the token's colour. */
const TOKEN =
  /(?<string>'.*?')|(?<comment>\/\/.*)|(?<keyword>\b(?:const|await|import)\b)|\w+|[^\w'/]+|./g

export function Switches({ playground }: Props) {
  return (
    <div class="switches">
      {EXPERIMENTS.map((experiment) => {
        const isOn = playground.isSwitchedOn(experiment)
        // An experiment that cannot be stopped runs once, and so is an ordinary button.
        const isSwitch = experiment.offScript !== undefined
        const aria = isSwitch ? { role: 'switch', 'aria-checked': String(isOn) } : {}

        return (
          <button
            key={experiment.title}
            type="button"
            class={experiment === playground.experiment ? 'current' : ''}
            disabled={playground.state.phase !== 'ready'}
            onClick={() => playground.toggle(experiment)}
            {...aria}
          >
            <span>{experiment.title}</span>
            <i aria-hidden="true" />
          </button>
        )
      })}
    </div>
  )
}

export function Explanation({ playground }: Props) {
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
