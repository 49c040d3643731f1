// Panels, and the notes, labels and tables in them.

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

/** A section with a heading. Every page is made of these. */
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

export type Tone = 'good' | 'warning' | 'bad' | 'quiet'

export interface Label {
  readonly tone: Tone
  readonly text: string
}

/** A status label. Its tone sets a colour and a shape that reinforce the text. */
export function Pill({ id, tone, children }: { id?: string; tone: Tone; children: Child }) {
  return (
    <span id={id} class="pill" data-tone={tone}>
      {children}
    </span>
  )
}

export interface Column<Row> {
  readonly heading: string
  readonly cell: (row: Row) => Child
}

interface TableProps<Row> {
  readonly label: string
  /** The first column holds the heading of each row. */
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
  /** Needed if rows contain controls, so that the focus stays with its row when others move. */
  readonly rowKey?: (row: Row) => string
  readonly bodyId?: string
}

/** It can be scrolled sideways on narrow screens, also with the keyboard. */
export function Table<Row>({ label, columns, rows, rowKey, bodyId }: TableProps<Row>) {
  const [first, ...others] = columns

  return (
    <section class="scrolling" tabindex={0} aria-label={label}>
      <table>
        <thead>
          <tr>
            {columns.map(({ heading }) => (
              <th key={heading} scope="col">
                {heading}
              </th>
            ))}
          </tr>
        </thead>
        <tbody id={bodyId}>
          {rows.map((row) => (
            <tr key={rowKey?.(row)}>
              <th scope="row">{first?.cell(row)}</th>
              {others.map(({ heading, cell }) => (
                <td key={heading}>{cell(row)}</td>
              ))}
            </tr>
          ))}
          {rows.length === 0 && (
            <tr>
              <td colspan={columns.length} class="empty">
                None
              </td>
            </tr>
          )}
        </tbody>
      </table>
    </section>
  )
}

/** Renders the only Markdown that the edge's texts use: code between backticks. */
export function withCodeSpans(text: string) {
  return text.split('`').map((part, index) => {
    const isCode = index % 2 === 1
    return isCode ? <code key={part}>{part}</code> : part
  })
}
