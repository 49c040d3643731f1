// An edge that is mounted at the path /edge, as in an application's own Worker.
//
// Each client reaches the edge through a proxy of its own, and peers recommend their edges to each
// other. A client whose proxy fails would escape the fault through a neighbour's proxy. Recommended
// URLs have no path, so mounting the edge at /edge makes them unusable.

import edge from '../../workers/index.ts'

const PATH = '/edge'

export default {
  async fetch(request, ...rest) {
    const url = new URL(request.url)
    if (!url.pathname.startsWith(`${PATH}/`)) {
      return new Response('Not found', { status: 404 })
    }

    url.pathname = url.pathname.slice(PATH.length)
    return edge.fetch(new Request(url, request) as typeof request, ...rest)
  },
} satisfies Pick<typeof edge, 'fetch'>
