// The form for choosing a network. The name is stored in the URL fragment, so links and reloads
// show the same network.

import { DEFAULT_NETWORK, isNetworkName } from '../protocol/core/base/names.ts'
import { make, onSubmit, setText, VERBATIM } from './dom.ts'
import { type PageName, pageAddress } from './router.ts'

export class NetworkForm {
  readonly element: HTMLFormElement
  readonly #input: HTMLInputElement
  readonly #problem: HTMLElement

  constructor(onPage: PageName) {
    const id = `${onPage}-network`
    this.#input = make('input', {
      id,
      maxlength: '128',
      ...VERBATIM,
      'aria-describedby': `${id}-problem`,
    })
    this.#problem = make('p', { class: 'problem', id: `${id}-problem`, role: 'alert' })
    const form = make(
      'form',
      { class: 'field network-form' },
      make('label', { for: id }, 'Network'),
      make(
        'span',
        { class: 'joined-input' },
        this.#input,
        make('button', { type: 'submit' }, 'Show'),
      ),
      this.#problem,
    )
    this.element = onSubmit(form, () => {
      const name = this.#input.value.trim()
      if (!isNetworkName(name)) return this.#showInvalid()
      const address = pageAddress(onPage, name)
      if (address === location.hash) this.#input.blur()
      else location.hash = address
    })
  }

  /**
   * Shows the network name that follows the page name in the URL fragment. Returns the network
   * name, or undefined if it is invalid.
   */
  show(rest: string): string | undefined {
    const network = rest || DEFAULT_NETWORK
    if (!isNetworkName(network)) return void this.#showInvalid()
    this.#input.value = network
    this.#input.removeAttribute('aria-invalid')
    setText(this.#problem, '')
    return network
  }

  #showInvalid(): void {
    this.#input.setAttribute('aria-invalid', 'true')
    setText(
      this.#problem,
      'A name must start with a letter or digit, and may also contain . _ ~ : @ and -.',
    )
  }
}
