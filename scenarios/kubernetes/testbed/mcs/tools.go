//go:build tools

// Package tools keeps the modules in go.mod from which `run` takes the suite, its runner and the CRDs.
package tools

import (
	_ "github.com/onsi/ginkgo/v2/ginkgo"
	_ "sigs.k8s.io/mcs-api/conformance"
	_ "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"
)
