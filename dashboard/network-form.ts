// Which network the pages show. The address names it after the page, so a link or a reload shows the same one.

import { DEFAULT_NETWORK, isNetworkName } from '../protocol/core/base/names.ts'
import { find, make, setText } from './dom.ts'
import { addressOf, type PageName } from './router.ts'

export function networkIn(rest: string): string | undefined {
  if (rest === '') return DEFAULT_NETWORK
  return isNetworkName(rest) ? rest : undefined
}

export class NetworkForm {
  readonly element: HTMLFormElement
  readonly #input: HTMLInputElement
  readonly #problem: HTMLElement

  constructor(onPage: PageName) {
    const id = `${onPage}-network`
    this.#input = make('input', { id, maxlength: '128', autocomplete: 'off', autocapitalize: 'none' })
    this.#input.spellcheck = false
    this.#input.setAttribute('aria-describedby', `${id}-problem`)
    this.#problem = make('p', { class: 'problem', id: `${id}-problem`, role: 'alert' })
    this.element = make(
      'form',
      { class: 'field network-form' },
      make('label', { for: id }, 'Network'),
      make('span', { class: 'joined-input' }, this.#input, make('button', { type: 'submit' }, 'Show')),
      this.#problem,
    )
    this.element.addEventListener('submit', (event) => {
      event.preventDefault()
      const name = this.#input.value.trim()
      if (!isNetworkName(name)) return this.refuse()
      const address = addressOf(onPage, name)
      if (address === location.hash) find(document, `#${id}`, HTMLInputElement).blur()
      else location.hash = address
    })
  }

  show(network: string): void {
    this.#input.value = network
    this.#input.removeAttribute('aria-invalid')
    setText(this.#problem, '')
  }

  refuse(): void {
    this.#input.setAttribute('aria-invalid', 'true')
    setText(
      this.#problem,
      'The name may have letters, digits and . _ ~ : @ - and must begin with a letter or digit.',
    )
  }
}
