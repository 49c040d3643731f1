// A status label. Its tone sets a colour and a shape that reinforce the text.

import type { Child } from 'hono/jsx/dom'

export type Tone = 'good' | 'warning' | 'bad' | 'quiet'

export interface Label {
  readonly tone: Tone
  readonly text: string
}

export function Pill({ id, tone, children }: { id?: string; tone: Tone; children: Child }) {
  return (
    <span id={id} class="pill" data-tone={tone}>
      {children}
    </span>
  )
}
