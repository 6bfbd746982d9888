name: Upload test results
description: Keeps the JUnit files of the tests as an artifact
inputs:
  name:
    description: Distinguishes the artifacts of one workflow run
    required: true
runs:
  using: composite
  steps:
    - uses: actions/upload-artifact@v6
      with:
        name: junit-${{ inputs.name }}
        path: .build/junit/*.xml
        include-hidden-files: true
        if-no-files-found: ignore
        overwrite: true
