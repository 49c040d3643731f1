// The dashboard's shell: navigation, lazy loading of pages, and the edge's status.

import { announce, find, make, setPill, setText } from './dom.ts'
import { type Health, watchHealth } from './edge/health.ts'
import { requestJson } from './edge/request.ts'
import { milliseconds } from './format.ts'
import { addressOf, PAGE_NAMES, type Page, type PageName, type Route, routeOf } from './router.ts'

interface PageModule {
  /** Called once, with the page's empty container. */
  open(container: HTMLElement): Page
}

interface PageEntry {
  readonly title: string
  /** The file name of the page's stylesheet in the build output. */
  readonly style?: string
  load(): Promise<PageModule>
}

/** A page's code and style load when it is first shown. */
const PAGES = {
  try: { title: 'Try it', load: () => import('./demo/page.ts') },
  network: { title: 'Network', style: 'network.css', load: () => import('./monitoring/page.ts') },
  operations: {
    title: 'Operations',
    style: 'operations.css',
    load: () => import('./operations/page.ts'),
  },
  admin: { title: 'Administration', style: 'admin.css', load: () => import('./admin/page.ts') },
  doctor: { title: 'Doctor', style: 'doctor.css', load: () => import('./doctor/page.ts') },
} as const satisfies Readonly<Record<PageName, PageEntry>>

const opened = new Map<PageName, Promise<Page>>()
let shown: Route | undefined

const containerOf = (name: PageName) => find(document, `#page-${name}`, HTMLElement)
const linkTo = (name: PageName) => find(document, `nav a[data-page="${name}"]`, HTMLAnchorElement)

function openOnce(name: PageName): Promise<Page> {
  const known = opened.get(name)
  if (known !== undefined) return known
  const entry: PageEntry = PAGES[name]
  const page = Promise.all([entry.load(), loadStylesheet(entry.style)]).then(([module]) =>
    module.open(containerOf(name)),
  )
  opened.set(name, page)
  // If loading fails, try again the next time that the page is opened.
  page.catch(() => opened.delete(name))
  return page
}

function loadStylesheet(href: string | undefined): Promise<void> {
  if (href === undefined) return Promise.resolve()
  return new Promise((resolve, reject) => {
    const link = make('link', { rel: 'stylesheet', href })
    link.addEventListener('load', () => resolve())
    link.addEventListener('error', () => {
      link.remove()
      reject(new Error(`${href} could not be fetched`))
    })
    document.head.append(link)
  })
}

async function navigate(): Promise<void> {
  const route = routeOf(location.hash)
  const before = shown
  shown = route
  const { title } = PAGES[route.page]
  document.title = `${title} · Waypost`
  if (before?.page !== route.page) switchPage(route.page, before?.page)
  // Each navigation tab links to the URL that its page last showed.
  linkTo(route.page).setAttribute('href', addressOf(route.page, route.rest))
  try {
    const page = await openOnce(route.page)
    if (shown === route) page.show(route.rest)
    find(document, '#page-missing', HTMLElement).hidden = true
  } catch (error) {
    if (shown !== route) return
    find(document, '#page-missing', HTMLElement).hidden = false
    announce(`The ${title} page could not be loaded`)
    reportError(error)
  }
}

function switchPage(name: PageName, before: PageName | undefined): void {
  for (const each of PAGE_NAMES) {
    containerOf(each).hidden = each !== name
    if (each === name) linkTo(each).setAttribute('aria-current', 'page')
    else linkTo(each).removeAttribute('aria-current')
  }
  if (before === undefined) return
  void opened.get(before)?.then((page) => page.hide())
  window.scrollTo(0, 0)
  announce(PAGES[name].title)
}

const pill = find(document, '#edge-pill', HTMLElement)

const quotaNotice = make('p', { id: 'quota-notice', role: 'status', hidden: '' })
find(document, 'main', HTMLElement).prepend(quotaNotice)

function showHealth(health: Health): void {
  quotaNotice.hidden = health.kind !== 'quota'
  if (health.kind === 'quota')
    setText(
      quotaNotice,
      `The edge is out of quota: ${health.reason}. See "Budgets" in docs/operations.md.`,
    )
  switch (health.kind) {
    case 'up':
      return setPill(pill, 'good', `Edge up · ${milliseconds(health.roundTripMs)} ms`)
    case 'degraded':
      return setPill(pill, 'relay', 'Edge degraded')
    case 'quota':
      return setPill(pill, 'bad', 'Quota exceeded')
    case 'down':
      return setPill(pill, 'bad', 'Edge unreachable')
  }
}

const LOCKED_OUT = 'The Try it page has no token, so the edge may refuse it.'
const ACCESS_NOTICES = {
  open: 'This edge is open: anyone can join its rooms. Set the TOKEN_SECRET secret to require tokens.',
  token: `This edge is closed: users need a token from your server. ${LOCKED_OUT}`,
  hook: `This edge is closed: your authorize hook decides who may join. ${LOCKED_OUT}`,
}

async function showAccess(): Promise<void> {
  const result = await requestJson<{ access: keyof typeof ACCESS_NOTICES }>('v1/bootstrap')
  if ('failure' in result) return
  const { access } = result.value
  // On a closed edge, the notice goes first, because it explains the errors below it.
  find(document, 'main', HTMLElement)[access === 'open' ? 'append' : 'prepend'](
    make('p', { id: 'access' }, ACCESS_NOTICES[access]),
  )
}

setText(find(document, '#host', HTMLElement), location.host)
find(document, '#load-again', HTMLButtonElement).addEventListener('click', () => void navigate())
window.addEventListener('hashchange', () => void navigate())
watchHealth(showHealth)
void showAccess()
void navigate()
