// Takes the place of VitePress's navigation bar. It shows the header that the documentation shares
// with the dashboard, the search in its corner, and the parts of the documentation below it.

import { type DefaultTheme, useData, withBase } from 'vitepress'
import { VPNavBarSearch } from 'vitepress/theme-without-fonts'
import { defineComponent, h } from 'vue'

export interface ThemeConfig extends DefaultTheme.Config {
  /** The HTML of the shared header. */
  readonly header: string
  readonly tabs: readonly Tab[]
}

interface Tab {
  readonly text: string
  readonly link: string
  /** The tab is marked on each page whose path starts with one of these. */
  readonly paths: readonly string[]
}

export default defineComponent(() => {
  const { theme, page } = useData<ThemeConfig>()

  function tab({ text, link, paths }: Tab) {
    const isCurrent = paths.some((path) => page.value.relativePath.startsWith(path))
    return h('a', { href: withBase(link), 'aria-current': isCurrent || undefined }, text)
  }

  return () =>
    h('div', { class: 'site-navigation' }, [
      // `vp-raw` keeps VitePress's router away from the links to other sections.
      h('div', { class: 'vp-raw', innerHTML: theme.value.header }),
      h('div', { class: 'header-corner', role: 'search' }, h(VPNavBarSearch)),
      h('nav', { class: 'page-tabs', 'aria-label': 'Pages' }, theme.value.tabs.map(tab)),
    ])
})
