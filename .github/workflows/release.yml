# Builds the files of a release from a tag, and publishes the image and the Helm chart. See RELEASING.md.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  slow-test:
    uses: ./.github/workflows/ci.yml
    with:
      steps: '["nightly"]'

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: '3.15'
      - name: Check that the tag names the version
        run: |
          version=${GITHUB_REF_NAME#v}
          test "$(node -p 'require("./package.json").version')" = "$version"
          grep -Fx "__version__ = '${version/-rc./rc}'" src/sdk/python/carillon/__init__.py
      - name: Build the npm packages
        run: |
          mkdir artifacts
          npm ci
          npm pack --pack-destination artifacts
          npm pack ./dist/client --pack-destination artifacts
      # `npm sbom --omit dev` would leave out packages that the development tools use, too, such as ws.
      - name: Write the bill of materials
        run: |
          mkdir "$RUNNER_TEMP/carillon"
          cp package.json package-lock.json "$RUNNER_TEMP/carillon"
          cd "$RUNNER_TEMP/carillon"
          npm pkg delete devDependencies
          npm install --ignore-scripts
          npm sbom --sbom-format cyclonedx > "$GITHUB_WORKSPACE/artifacts/sbom.json"
      - run: python -m pip install --constraint test/interop/python/current.txt build hatchling twine
      - name: Build the wheel and the sdist
        run: |
          cp LICENSE src/sdk/python/
          repository=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          cat >> src/sdk/python/pyproject.toml <<END

          [project.urls]
          Source = "$repository"
          Documentation = "$repository/blob/$GITHUB_REF_NAME/docs/guides/python.md"
          Changelog = "$repository/blob/$GITHUB_REF_NAME/CHANGELOG.md"
          END
          python -m build --no-isolation --outdir artifacts/python src/sdk/python
          python -m twine check --strict artifacts/python/*
      - name: Build the image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --tag "carillon:$version" --build-arg "SOURCE_COMMIT=$GITHUB_SHA" .
          docker run --rm "carillon:$version" --version
          docker save --output "artifacts/carillon-image-$version.tar" "carillon:$version"
      - uses: azure/setup-helm@v5
      - name: Package the Helm chart
        run: |
          sed -i "s|^  repository: .*|  repository: \"${REGISTRY:+$REGISTRY/carillon}\"|" docs/deploy/helm/values.yaml
          helm package docs/deploy/helm --destination artifacts/chart
          test -f "artifacts/chart/carillon-${GITHUB_REF_NAME#v}.tgz"
      - uses: actions/upload-artifact@v7
        with:
          name: carillon-${{ github.ref_name }}
          path: artifacts
          if-no-files-found: error

  # A separate job, so that the build tools never run beside the registry's password.
  publish:
    needs: [test, slow-test, build]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: carillon-${{ github.ref_name }}
          path: artifacts
      - uses: azure/setup-helm@v5
      # The image goes first, because the chart refers to it. The chart has the same name and tag, and so needs its own path.
      - name: Push the image and the Helm chart
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          : "${REGISTRY:?set this repository variable: see RELEASING.md}"
          version=${GITHUB_REF_NAME#v}
          docker login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          docker load --input "artifacts/carillon-image-$version.tar"
          docker tag "carillon:$version" "$REGISTRY/carillon:$version"
          docker push "$REGISTRY/carillon:$version"
          helm push "artifacts/chart/carillon-$version.tgz" "oci://$REGISTRY/charts"
