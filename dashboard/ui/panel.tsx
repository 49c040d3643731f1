// A section with a heading. Every page is made of these.

import type { Child } from 'hono/jsx/dom'

interface PanelProps {
  readonly id: string
  readonly title: string
  readonly class?: string
  readonly hidden?: boolean
  /** Shown next to the heading. */
  readonly beside?: Child
  readonly children?: Child
}

export function Panel({ id, title, class: classes = '', beside, children, hidden }: PanelProps) {
  return (
    <section id={id} class={`panel ${classes}`} aria-labelledby={`${id}-title`} hidden={hidden}>
      <div class="panel-head">
        <h2 id={`${id}-title`}>{title}</h2>
        {beside}
      </div>
      {children}
    </section>
  )
}

/** A line that sums up a panel's data. Until it has a text, it says that the data is loading. */
export function Note({ id, children = 'Loading…' }: { id?: string; children?: Child }) {
  return (
    <p id={id} class="empty" role="status">
      {children}
    </p>
  )
}
