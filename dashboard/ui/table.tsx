// A data table that can be scrolled sideways on narrow screens, also with the keyboard.

import type { Child } from 'hono/jsx/dom'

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
