// Checks a page's accessibility: the names of its controls, the contrast of its text, and its Tab
// order.

import type { Page } from 'playwright-core'

const CONTROLS = new Set([
  'button',
  'checkbox',
  'combobox',
  'DisclosureTriangle',
  'link',
  'log',
  'textbox',
])

interface AxNode {
  readonly ignored: boolean
  readonly role?: { readonly value?: unknown }
  readonly name?: { readonly value?: unknown }
}

export interface Control {
  readonly role: string
  readonly name: string
}

/** Returns the page's controls from the accessibility tree, which screen readers use. */
export async function controlsOf(page: Page): Promise<Control[]> {
  const session = await page.context().newCDPSession(page)
  const { nodes } = (await session.send('Accessibility.getFullAXTree')) as {
    nodes: readonly AxNode[]
  }
  await session.detach()

  return nodes
    .filter(({ ignored, role }) => !ignored && CONTROLS.has(String(role?.value)))
    .map(({ role, name }) => ({ role: String(role?.value), name: String(name?.value ?? '') }))
}

/** Returns a description of each text whose contrast with its background is below `contrastMin`. */
export function faintTexts(page: Page, contrastMin: number): Promise<string[]> {
  return page.evaluate((contrastMin) => {
    type Rgba = readonly [red: number, green: number, blue: number, alpha: number]

    // Painting a pixel converts a colour of any notation, such as a mix in Oklab, to sRGB.
    const pixel = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })!
    const parse = (color: string): Rgba => {
      pixel.reset()
      pixel.fillStyle = color
      pixel.fillRect(0, 0, 1, 1)

      const [red = 0, green = 0, blue = 0, alpha = 0] = pixel.getImageData(0, 0, 1, 1).data
      return [red, green, blue, alpha / 255]
    }

    const luminance = (color: Rgba) => {
      const [red = 0, green = 0, blue = 0] = color.slice(0, 3).map((channel) => {
        const part = channel / 255
        return part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4
      })

      return 0.2126 * red + 0.7152 * green + 0.0722 * blue
    }

    const groundOf = (element: Element): Rgba => {
      for (let each: Element | null = element; each !== null; each = each.parentElement) {
        const ground = parse(getComputedStyle(each).backgroundColor)
        if (ground[3] === 1) {
          return ground
        }

        if (ground[3] !== 0) {
          throw new Error('cannot compute the contrast against a translucent background')
        }
      }

      throw new Error('the text has no ancestor with an opaque background')
    }

    const contrast = (element: Element, color: string) => {
      const [high = 0, low = 0] = [luminance(parse(color)), luminance(groundOf(element))].sort(
        (a, b) => b - a,
      )
      return (high + 0.05) / (low + 0.05)
    }

    const faint: string[] = []
    const judge = (element: Element, text: string, color: string) => {
      const ratio = contrast(element, color)
      if (ratio < contrastMin) {
        faint.push(`${ratio.toFixed(2)} "${text.trim().slice(0, 40)}" (${color})`)
      }
    }

    for (const element of document.body.querySelectorAll('*')) {
      if (!element.checkVisibility() || element.closest('svg') !== null) {
        continue
      }

      const text = [...element.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE)
      const said = text.map((node) => node.textContent ?? '').join('')
      if (said.trim() !== '') {
        judge(element, said, getComputedStyle(element).color)
      }

      if (!(element instanceof HTMLInputElement) || element.type === 'checkbox') {
        continue
      }

      judge(element, element.value, getComputedStyle(element).color)
      judge(element, element.placeholder, getComputedStyle(element, '::placeholder').color)
    }

    return faint
  }, contrastMin)
}

export interface TabOrder {
  /**
   * The controls in document order (`present`), and in the order in which the Tab key reaches them
   * (`reached`).
   */
  readonly present: readonly string[]
  readonly reached: readonly string[]
  /** Controls that Tab reached without a visible focus outline. */
  readonly unmarked: readonly string[]
}

/** Presses Tab from the top of the page to its end. */
export async function tabOrder(page: Page): Promise<TabOrder> {
  const present = await page.evaluate(() => {
    const focusable = 'a[href], button, input, select, summary, [tabindex="0"]'
    const all = [...document.querySelectorAll(focusable)].filter((element) =>
      element.checkVisibility(),
    )
    for (const [at, element] of all.entries()) {
      element.setAttribute('data-tab', `${at} ${element.id || element.textContent}`)
    }

    // Tab continues from the last focused element, so focus the body to start at the top.
    document.body.tabIndex = -1
    document.body.focus()
    document.body.removeAttribute('tabindex')

    return all.map((element) => element.getAttribute('data-tab') ?? '')
  })

  const reached: string[] = []
  const unmarked: string[] = []

  for (let pressed = 0; pressed <= present.length; pressed++) {
    await page.keyboard.press('Tab')

    const at = await page.evaluate(() => {
      const element = document.activeElement
      if (element === null || element === document.body) {
        return undefined
      }

      const { outlineStyle, outlineWidth } = getComputedStyle(element)
      const marked = outlineStyle !== 'none' && Number.parseFloat(outlineWidth) >= 2
      return { name: element.getAttribute('data-tab') ?? element.tagName, marked }
    })

    if (at === undefined) {
      break
    }

    reached.push(at.name)

    if (!at.marked) {
      unmarked.push(at.name)
    }
  }

  return { present, reached, unmarked }
}
