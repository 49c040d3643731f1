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

export function Panel({ id, title, class: classes = '', beside, children, ...rest }: PanelProps) {
  return (
    <section id={id} class={`panel ${classes}`} aria-labelledby={`${id}-title`} {...rest}>
      <div class="panel-head">
        <h2 id={`${id}-title`}>{title}</h2>
        {beside}
      </div>
      {children}
    </section>
  )
}
