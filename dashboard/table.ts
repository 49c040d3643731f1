// A data table that can be scrolled sideways on narrow screens, also with the keyboard.

import { make } from './dom.ts'

type Row = readonly (Node | string)[]

export class Table {
  readonly element: HTMLElement
  readonly #body: HTMLElement
  readonly #columns: number

  constructor(label: string, headings: readonly string[], bodyId?: string) {
    this.#columns = headings.length
    this.#body = make('tbody', bodyId === undefined ? {} : { id: bodyId })
    const head = make(
      'thead',
      {},
      make('tr', {}, ...headings.map((text) => make('th', { scope: 'col' }, text))),
    )
    const attributes = { class: 'scrolling', role: 'region', tabindex: '0', 'aria-label': label }
    this.element = make('div', attributes, make('table', {}, head, this.#body))
  }

  /**
   * Replaces only the rows, so the table keeps its focus and scroll position. The first cell of
   * each row is its heading.
   */
  show(rows: readonly Row[]): void {
    const none = make('tr', {}, make('td', { colspan: `${this.#columns}`, class: 'empty' }, 'None'))
    this.#body.replaceChildren(...(rows.length === 0 ? [none] : rows.map(rowOf)))
  }
}

function rowOf([first = '', ...cells]: Row): HTMLElement {
  return make(
    'tr',
    {},
    make('th', { scope: 'row' }, first),
    ...cells.map((cell) => make('td', {}, cell)),
  )
}
