"""The packages, the wheel, the images and the Helm chart."""
