name: Feature request
description: Something that you would like to build with Waypost, but cannot.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to build?
      description: Describe the task before any solution, and what stops you today.
    validations:
      required: true
  - type: textarea
    id: code
    attributes:
      label: What code would you like to write?
      render: ts
