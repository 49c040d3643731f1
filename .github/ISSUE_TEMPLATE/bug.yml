name: Bug report
description: Something does not work as the documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Please do not report vulnerabilities here. Use "Report a vulnerability" on this repository's Security tab.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: If there was an error, include its code, message and hint.
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: How can we reproduce it?
      description: A few changed lines in the app that `npx waypost init` creates are ideal.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `npx waypost --version`, and the browsers or runtimes of the peers.
    validations:
      required: true
  - type: dropdown
    id: edge
    attributes:
      label: Where does the edge run?
      options:
        - On my machine (vite or wrangler dev)
        - On Cloudflare (wrangler deploy)
        - On my own server (waypost serve)
        - In tests (waypost/test)
  - type: textarea
    id: report
    attributes:
      label: Diagnostics
      description: >-
        For connection problems, paste `JSON.stringify(waypost.status().report)` or the output of `npx waypost doctor`.
        Read it first, and remove addresses, ids or room names that should not be public.
      render: text
